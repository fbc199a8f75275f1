import type { ContainerStatus, Pod } from "kubernetes-types/core/v1";
import { Fragment } from "react";
import { Section } from "../ui/controls";
import { Status } from "../ui/Status";
import { containersOf, containerStatus, podSpec, type ObjectProps } from "./pods";

export function Containers(props: ObjectProps) {
  return containersOf(podSpec(props)).map(({ name, image, command = [], args = [], ports, resources }) => {
    const status = containerStatus(props.object as Pod, name);
    const exit = status?.state?.terminated ?? status?.lastState?.terminated;
    const facts = {
      Image: image,
      Command: [...command, ...args].map((word) => (/\s/.test(word) ? JSON.stringify(word) : word)).join(" "),
      Ports: ports?.map(({ containerPort, protocol }) => `${containerPort}/${protocol}`).join(", "),
      Requests: formatResources(resources?.requests),
      Limits: formatResources(resources?.limits),
      "Last exit": exit && `${exit.exitCode} ${exit.reason ?? ""}`,
    };
    return (
      <Section key={name} title={`Container ${name}`}>
        <dl className="facts">
          {status && (
            <>
              <dt>State</dt>
              <dd>
                <Status text={stateName(status)} />
              </dd>
            </>
          )}
          {Object.entries(facts).map(
            ([label, value]) =>
              value && (
                <Fragment key={label}>
                  <dt>{label}</dt>
                  <dd>
                    <code>{value}</code>
                  </dd>
                </Fragment>
              ),
          )}
        </dl>
      </Section>
    );
  });
}

function formatResources(resources: Record<string, string> = {}): string {
  return Object.entries(resources)
    .map((entry) => entry.join(" "))
    .join(", ");
}

function stateName({ state }: ContainerStatus): string {
  return state?.running ? "Running" : (state?.waiting?.reason ?? state?.terminated?.reason ?? "Unknown");
}
