import { useState } from "react";
import type { ObjectRef } from "../api/resources";
import { ObjectLink } from "./Link";

export function ObjectLinks({ objects, initial = 4 }: { objects: ObjectRef[]; initial?: number }) {
  const [limit, setLimit] = useState(initial);
  return (
    <span className="wrap">
      {objects.slice(0, limit).map((object, index) => (
        <ObjectLink key={index} object={object} />
      ))}
      {objects.length > limit && (
        <button className="quiet small" onClick={() => setLimit(limit + 50)}>
          {objects.length - limit} more
        </button>
      )}
    </span>
  );
}
