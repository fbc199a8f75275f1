import { defineConfig } from "vite";

export default defineConfig({
  logLevel: "warn",
  build: {
    // The server serves one flat directory.
    assetsDir: "",
    license: { fileName: "licenses.txt" },
    reportCompressedSize: false,
    rolldownOptions: { checks: { moduleLevelDirective: false } },
  },
});
