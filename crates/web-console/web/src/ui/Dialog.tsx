import { useMutation } from "@tanstack/react-query";
import { X } from "lucide-react";
import { useLayoutEffect, useRef, type ReactNode } from "react";
import { Boundary, InlineError } from "./States";

interface DialogProps {
  title: string;
  wide?: boolean;
  onClose: () => void;
  children: ReactNode;
}

export function Dialog({ title, wide, onClose, children }: DialogProps) {
  const ref = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => {
    const dialog = ref.current;
    dialog?.showModal();
    dialog?.querySelector("input")?.focus();
    // Closing returns the focus to where it was.
    return () => dialog?.close();
  }, []);
  return (
    <dialog
      ref={ref}
      className={wide ? "wide" : undefined}
      aria-label={title}
      onClose={(event) => event.target === ref.current && onClose()}
    >
      <header className="row">
        <h2 className="grow">{title}</h2>
        <button className="quiet" aria-label="Close" onClick={onClose}>
          <X />
        </button>
      </header>
      <Boundary>{children}</Boundary>
    </dialog>
  );
}

interface ConfirmProps extends DialogProps {
  verb: string;
  /** Absent while there is nothing to confirm. */
  action?: () => Promise<unknown>;
}

/** Runs a write once it is confirmed, and stays open to show a refusal. */
export function Confirm({ verb, action, children, ...dialog }: ConfirmProps) {
  const mutation = useMutation({ mutationFn: action, onSuccess: dialog.onClose });
  return (
    <Dialog {...dialog}>
      <form
        className="stack"
        onSubmit={(event) => {
          event.preventDefault();
          mutation.mutate();
        }}
      >
        {children}
        <InlineError error={mutation.error} />
        <footer className="row end">
          <button type="button" onClick={dialog.onClose}>
            Cancel
          </button>
          <button className="primary" disabled={!action || mutation.isPending}>
            {verb}
          </button>
        </footer>
      </form>
    </Dialog>
  );
}
