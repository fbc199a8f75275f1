import { rowKey, type Row } from "../api/informer";
import { matcher } from "../format";
import type { GridColumn } from "./columns";

const collator = new Intl.Collator("en", { numeric: true });
const searchTexts = new WeakMap<Row, string>();

/** Matches the namespace, every cell, and labels as `key=value`. */
export function filterRows(rows: Row[], query: string): Row[] {
  const matches = matcher(query);
  return query ? rows.filter((row) => matches(searchText(row))) : rows;
}

/** Ties, and all rows without a column, are ordered by namespace and name. */
export function sortRows(rows: Row[], column?: GridColumn, isDescending = false): Row[] {
  const sign = isDescending ? -1 : 1;
  return rows
    .map((row) => {
      const rank = column?.rank?.(row) ?? NaN;
      const isText = Number.isNaN(rank);
      return {
        row,
        key: rowKey(row),
        rank: isText ? -Infinity : rank,
        text: isText ? (column?.text(row) ?? "") : "",
      };
    })
    .sort(
      (a, b) =>
        sign * (a.rank - b.rank || (a.text === b.text ? 0 : collator.compare(a.text, b.text))) ||
        (a.key < b.key ? -1 : 1),
    )
    .map(({ row }) => row);
}

function searchText(row: Row): string {
  let text = searchTexts.get(row);
  if (text === undefined) {
    const labels = Object.entries(row.object.metadata.labels ?? {}).map((label) => label.join("="));
    text = [rowKey(row), ...row.cells, ...labels].join(" ");
    searchTexts.set(row, text);
  }
  return text;
}
