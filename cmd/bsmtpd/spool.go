package main

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/node"
	"bsmtpd/node/config"
)

func spoolCommand(a *app) *cobra.Command {
	return group("spool", "Verify, salvage or downgrade a stopped server's data directory",
		`Verify, salvage or downgrade the data directory of a stopped server.`, spoolVerifyCommand(a), spoolSalvageCommand(a), spoolDowngradeCommand(a))
}

// anyNode: where nothing names the node, it is whoever the directory says.
func anyNode(file string, conf *config.Config) {
	if file == "" && conf.Node.Name == config.Default().Node.Name {
		conf.Node.Name = ""
	}
}

// refusedError ends a verify of a directory that a server refuses to start on.
type refusedError struct{ dir string }

func (e *refusedError) Error() string { return "a server will refuse to start on " + e.dir }

func spoolVerifyCommand(a *app) *cobra.Command {
	var file string
	var sets []string
	c := &cobra.Command{
		Use:   "verify",
		Short: "Check the integrity of a stopped server's data directory",
		Long: `Check the Raft log, the state store and every record in a stopped server's data directory.
Each check is reported as OK, WARN or BAD, with the recommended action. Nothing is
changed. This takes about as long as reading the directory once, or longer with many small
messages.

To compare cluster nodes, use -o json, which adds a digest (hash) of the replicated state
and that state's Raft log index. Nodes at the same index must have the same digest.

The data directory and node name are determined as for "bsmtpd serve". If no node name
is configured, it is read from the directory.

Exit codes: 0 no problems; 1 problems that do not prevent startup, or the check could not
run; 2 the server will refuse to start.`,
		Example: `  bsmtpd spool verify --data /var/lib/bsmtpd/data
  bsmtpd spool verify --config /etc/bsmtpd/bsmtpd.yaml -o json`,
		Args: exactly(),
		RunE: func(*cobra.Command, []string) error {
			source, err := a.source(file, sets)
			if err != nil {
				return err
			}
			conf, err := config.Load(source)
			if err != nil {
				return err
			}
			anyNode(file, conf)
			report, err := node.Verify(a.host, conf.Node, a.progress())
			a.wipe()
			if err != nil {
				return err
			}
			return a.verified(report)
		},
	}
	c.Flags().StringVar(&file, "config", a.getenv("BSMTPD_CONFIG"), "configuration file (default $BSMTPD_CONFIG, if set)")
	c.Flags().StringArrayVar(&sets, "set", nil, "setting as key=value; overrides the file and the environment")
	return c
}

// progress tells a person at a terminal how far a long look is; nil: there is none.
func (a *app) progress() func(string, int64) {
	if !isTerminal(a.err) {
		return nil
	}
	var last time.Time
	return func(what string, done int64) {
		if done > 0 && time.Since(last) < 200*time.Millisecond {
			return
		}
		last = time.Now()
		fmt.Fprintf(a.err, "\r\x1b[Kchecking %s", what)
		if done > 0 {
			fmt.Fprintf(a.err, ": %d", done)
		}
	}
}

// wipe removes the line of progress.
func (a *app) wipe() {
	if isTerminal(a.err) {
		fmt.Fprint(a.err, "\r\x1b[K")
	}
}

// verified writes a report, and gives the error that its exit code says.
func (a *app) verified(r *node.Report) error {
	if a.json() {
		if err := a.line(r); err != nil {
			return err
		}
	} else {
		t := a.table("CHECK", "RESULT", a.label("DETAILS", "FOUND")).withNotes()
		for _, c := range r.Checks {
			result := "OK"
			switch {
			case !c.Sound:
				result = "BAD"
			case c.Warning:
				result = "WARN"
			}
			t.row(c.Name, result, c.Found)
			for _, f := range c.Faults {
				t.note("fault", f)
			}
			if more := c.Count - int64(len(c.Faults)); more > 0 {
				t.note("fault", fmt.Sprintf("and %d more", more))
			}
			t.note(a.label("action", "do"), c.Do)
		}
		if err := t.end(); err != nil {
			return err
		}
	}
	switch {
	case r.Refuses():
		return &refusedError{r.Dir}
	case !r.Sound():
		return fmt.Errorf("%s has problems, but the server can still start", r.Dir)
	}
	if a.json() {
		return nil
	}
	_, err := fmt.Fprintf(a.out, "%s is intact: safe to start\n", r.Dir)
	return err
}
