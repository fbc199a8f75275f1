import { Activity, History, Network, Trash2, TriangleAlert } from "lucide-react";

export const VIEWS = [
  { view: undefined, title: "Problems", Icon: TriangleAlert },
  { view: "changes", title: "Changes", Icon: History },
  { view: "map", title: "Map", Icon: Network },
  { view: "usage", title: "Usage", Icon: Activity },
  { view: "trash", title: "Trash", Icon: Trash2 },
];

/** The everyday resources. All others are listed by API group. */
export const SECTIONS = {
  Workloads: [
    "pods",
    "deployments.apps",
    "statefulsets.apps",
    "daemonsets.apps",
    "jobs.batch",
    "cronjobs.batch",
  ],
  Network: [
    "services",
    "ingresses.networking.k8s.io",
    "httproutes.gateway.networking.k8s.io",
    "networkpolicies.networking.k8s.io",
  ],
  "Config and storage": ["configmaps", "secrets", "persistentvolumeclaims"],
  Cluster: ["nodes", "namespaces", "events"],
};

export const EVERYDAY = Object.values(SECTIONS).flat();
