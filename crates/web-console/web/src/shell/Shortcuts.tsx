const SHORTCUTS = {
  ": Ctrl+K": "Search kinds and objects",
  n: "Choose a namespace",
  "1 2 3 4 5": "Problems, Changes, Map, Usage, Trash",
  "/": "Filter the view",
  "j k Enter": "Next row, previous row, open",
  "o h y d": "Overview, History, YAML, Describe",
  "l f s c": "Logs, filter their lines, Terminal, Connectivity",
  "m Esc": "Maximize or close the panel",
  "Ctrl+S": "Review edited YAML",
  "[ ] .": "Previous change, next change, now",
};

export function Shortcuts() {
  return (
    <div className="stack">
      <table>
        <tbody>
          {Object.entries(SHORTCUTS).map(([keys, action]) => (
            <tr key={keys}>
              <td>{action}</td>
              <td>
                {keys.split(" ").map((key) => (
                  <kbd key={key}>{key}</kbd>
                ))}
              </td>
            </tr>
          ))}
        </tbody>
      </table>
      <a className="muted" href="/licenses.txt" target="_blank">
        Licences of the bundled libraries
      </a>
    </div>
  );
}
