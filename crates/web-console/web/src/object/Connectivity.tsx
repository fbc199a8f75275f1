import { skipToken, useQuery } from "@tanstack/react-query";
import type { Service } from "kubernetes-types/core/v1";
import { Cable } from "lucide-react";
import { useState } from "react";
import type { Cause } from "../api/diagnosis";
import { call } from "../api/http";
import { referenceTo } from "../api/resources";
import { CauseCard } from "../problems/CauseCard";
import { useTable } from "../state/tables";
import { Empty, Pending } from "../ui/States";
import type { ObjectProps } from "./pods";

/** `kubectl why POD --to SERVICE`. */
export function Connectivity({ target }: ObjectProps) {
  const services = useTable<Service>("services", { namespace: target.namespace, includeObject: "Object" });
  const suggestions = services.rows.flatMap(
    ({ object: { metadata, spec } }) => spec?.ports?.map(({ port }) => `${metadata.name}:${port}`) ?? [],
  );
  const [address, setAddress] = useState("");
  const [input, setInput] = useState<object>();
  const [attempt, setAttempt] = useState(0);
  const { data, error } = useQuery({
    queryKey: ["trace", input, attempt],
    queryFn: input ? () => call<Cause>("trace", input) : skipToken,
    gcTime: 0,
  });
  const check = () => {
    const [host = "", port] = address.trim().split(":");
    const [name, namespace = target.namespace] = host.split(".");
    setInput({ from: referenceTo(target), to: { apiVersion: "v1", kind: "Service", namespace, name }, port });
    setAttempt(attempt + 1);
  };
  const placeholder = input ? (
    <Pending error={error} />
  ) : (
    <Empty icon={Cable} title="Can this Pod reach a Service?">
      Checks DNS, endpoints, ports and NetworkPolicies.
    </Empty>
  );
  return (
    <>
      <form
        className="toolbar"
        onSubmit={(event) => {
          event.preventDefault();
          check();
        }}
      >
        <input
          className="grow"
          aria-label="Destination"
          placeholder="SERVICE[.NAMESPACE][:PORT]"
          list="destinations"
          required
          value={address}
          onChange={(event) => setAddress(event.target.value)}
        />
        <datalist id="destinations">
          {[...new Set(suggestions)].map((value) => (
            <option key={value} value={value} />
          ))}
        </datalist>
        <button className="primary">Check</button>
      </form>
      {data ? (
        <div className="scroll">
          <CauseCard cause={data} />
        </div>
      ) : (
        placeholder
      )}
    </>
  );
}
