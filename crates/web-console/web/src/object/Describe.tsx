import { keepPreviousData, useQuery } from "@tanstack/react-query";
import { call } from "../api/http";
import { referenceTo } from "../api/resources";
import { Pending } from "../ui/States";
import type { ObjectProps } from "./pods";

export function Describe({ target, object }: ObjectProps) {
  const input = { object: referenceTo(target) };
  const { data, error } = useQuery({
    queryKey: ["describe", input, object.metadata.resourceVersion],
    queryFn: () => call<string>("describe", input),
    placeholderData: keepPreviousData,
  });
  return data ? (
    <pre className="scroll unwrapped" tabIndex={0}>
      {data}
    </pre>
  ) : (
    <Pending error={error} />
  );
}
