# Traefik as the default IngressClass, on ports 80 and 443 of the load balancer.
# Edit this file in place: changes are applied within seconds, and kubeadm never overwrites it.
apiVersion: v1
kind: ServiceAccount
metadata: {name: traefik, namespace: kube-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: traefik}
rules:
  - apiGroups: [""]
    resources: [configmaps, namespaces, nodes, secrets, services]
    verbs: [get, list, watch]
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [get, list, watch]
  - apiGroups: [networking.k8s.io]
    resources: [ingressclasses, ingresses]
    verbs: [get, list, watch]
  - apiGroups: [networking.k8s.io]
    resources: [ingresses/status]
    verbs: [update]
  - apiGroups: [gateway.networking.k8s.io, traefik.io]
    resources: ["*"]
    verbs: [get, list, watch]
  - apiGroups: [gateway.networking.k8s.io]
    resources: ["*/status"]
    verbs: [update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: traefik}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: traefik}
subjects: [{kind: ServiceAccount, name: traefik, namespace: kube-system}]
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata:
  name: traefik
  annotations: {ingressclass.kubernetes.io/is-default-class: "true"}
spec: {controller: traefik.io/ingress-controller}
---
apiVersion: v1
kind: Service
metadata: {name: traefik, namespace: kube-system}
spec:
  type: LoadBalancer
  ipFamilyPolicy: PreferDualStack
  selector: {app.kubernetes.io/name: traefik}
  ports:
    - {name: web, port: 80}
    - {name: websecure, port: 443}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: traefik, namespace: kube-system}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: traefik}
  template:
    metadata:
      labels: {app.kubernetes.io/name: traefik}
    spec:
      serviceAccountName: traefik
      priorityClassName: system-cluster-critical
      tolerations: [{key: node-role.kubernetes.io/control-plane, operator: Exists}]
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
        # A Gateway's listener must name an entry point's port, so those are 80 and 443 too.
        sysctls: [{name: net.ipv4.ip_unprivileged_port_start, value: "0"}]
      containers:
        - name: traefik
          image: docker.io/library/traefik:v3.7.1
          command: [traefik]
          args:
            - --entryPoints.web.address=:80
            - --entryPoints.web.transport.lifeCycle.requestAcceptGraceTimeout=5s
            - --entryPoints.websecure.address=:443
            - --entryPoints.websecure.http.tls=true
            - --entryPoints.websecure.transport.lifeCycle.requestAcceptGraceTimeout=5s
            - --entryPoints.traefik.address=:8080
            - --ping=true
            - --metrics.prometheus=true
            - --providers.kubernetesIngress.ingressEndpoint.publishedService=kube-system/traefik
            - --providers.kubernetesGateway.statusAddress.service.name=traefik
            - --providers.kubernetesGateway.statusAddress.service.namespace=kube-system
            - --global.checkNewVersion=false
            - --global.sendAnonymousUsage=false
          ports:
            - {name: web, containerPort: 80}
            - {name: websecure, containerPort: 443}
            - {name: metrics, containerPort: 8080}
          readinessProbe: {httpGet: {path: /ping, port: metrics}, periodSeconds: 2}
          livenessProbe: {httpGet: {path: /ping, port: metrics}, initialDelaySeconds: 30, timeoutSeconds: 5}
          resources:
            requests: {cpu: 50m, memory: 64Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
