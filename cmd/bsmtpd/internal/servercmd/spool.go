package servercmd

import (
	"cmp"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/node"
	"bsmtpd/node/config"
)

// SpoolCommand returns the "bsmtpd spool" command.
func SpoolCommand(a *cli.App) *cobra.Command {
	return cli.Group("spool", "Verify or salvage a stopped server's data directory",
		`Verify or salvage the data directory of a stopped server.`, spoolVerifyCommand(a), spoolSalvageCommand(a))
}

// clearDefaultNodeName clears the default node name if there is no configuration file, so that the name is read
// from the data directory.
func clearDefaultNodeName(file string, conf *config.Config) {
	if file == "" && conf.Node.Name == config.Default().Node.Name {
		conf.Node.Name = ""
	}
}

func spoolVerifyCommand(a *cli.App) *cobra.Command {
	var file string
	var overrides []string
	var skipObjects bool
	c := &cobra.Command{
		Use:   "verify",
		Short: "Check the integrity of a stopped server's data directory",
		Long: `Check the Raft log, the state store and every record in a stopped server's data directory.
Each check is reported as OK, WARN or BAD, with the recommended action. Nothing is
changed. This takes about as long as reading the directory once, or longer with many small
messages. If the configuration names an object store, all mail there is read too.
Log entries that are not yet applied are tried in memory, to find one that stops the node.

To compare cluster nodes, use -o json, which adds a digest (hash) of the replicated state
and that state's Raft log index. Nodes at the same index must have the same digest.

The data directory and node name are determined as for "bsmtpd serve". If no node name
is configured, it is read from the directory.

Exit codes: 0 no problems; 1 problems that do not prevent startup, or the check could not
run; 2 the server will refuse to start.`,
		Example: `  bsmtpd spool verify --data /var/lib/bsmtpd/data
  bsmtpd spool verify --config /etc/bsmtpd/bsmtpd.yaml -o json`,
		Args: cli.ExactArgs(),
		RunE: func(c *cobra.Command, _ []string) error {
			source, err := configSource(a, file, overrides)
			if err != nil {
				return err
			}
			conf, err := config.Load(source)
			if err != nil {
				return err
			}
			clearDefaultNodeName(file, conf)
			report, err := node.VerifyWithObjects(c.Context(), a.Host, conf, a.Getenv, skipObjects, checkProgress(a))
			clearProgress(a)
			if err != nil {
				return err
			}
			return showVerifyReport(a, report)
		},
	}
	c.Flags().StringVar(&file, "config", a.Getenv("BSMTPD_CONFIG"), "configuration file (default $BSMTPD_CONFIG, if set)")
	c.Flags().StringArrayVar(&overrides, "set", nil, "setting as key=value; overrides the file and the environment")
	c.Flags().BoolVar(&skipObjects, "skip-objects", false, "do not read the mail in the object store")
	return c
}

// checkProgress returns a function that displays the progress of a long check, or nil if standard error is not a
// terminal.
func checkProgress(a *cli.App) func(string, int64) {
	if !output.IsTerminal(a.Err) {
		return nil
	}
	var last time.Time
	return func(stage string, done int64) {
		if done > 0 && time.Since(last) < 200*time.Millisecond {
			return
		}
		last = time.Now()
		fmt.Fprintf(a.Err, "\r\x1b[Kchecking %s", stage)
		if done > 0 {
			fmt.Fprintf(a.Err, ": %d", done)
		}
	}
}

// clearProgress erases the progress line.
func clearProgress(a *cli.App) {
	if output.IsTerminal(a.Err) {
		fmt.Fprint(a.Err, "\r\x1b[K")
	}
}

// checkLabels gives the names that the table shows for some checks. JSON and CSV output keep the keys, on which
// scripts depend.
var checkLabels = map[string]string{
	"log and rows":   "log and state",
	"rows set aside": "undecodable records",
	"received rows":  "received snapshot",
	"kept files":     "retained segments",
}

// showVerifyReport prints the report and returns the error that determines the exit code.
func showVerifyReport(a *cli.App, r *node.Report) error {
	if a.JSON() {
		if err := a.PrintJSON(r); err != nil {
			return err
		}
	} else {
		t := a.Table("CHECK", "RESULT", a.Label("DETAILS", "FOUND")).WithNotes()
		for _, c := range r.Checks {
			result := "OK"
			switch {
			case !c.OK:
				result = "BAD"
			case c.Warning:
				result = "WARN"
			}
			t.Row(a.Label(cmp.Or(checkLabels[c.Name], c.Name), c.Name), result, c.Summary)
			for _, f := range c.Faults {
				t.Note("fault", f)
			}
			if unlisted := c.FaultCount - int64(len(c.Faults)); unlisted > 0 {
				t.Note("fault", fmt.Sprintf("and %d more", unlisted))
			}
			t.Note(a.Label("action", "do"), c.Advice)
		}
		if err := t.Flush(); err != nil {
			return err
		}
	}
	switch {
	case r.BlocksStart():
		return &cli.ExitError{Code: cli.ExitCannotStart, Err: fmt.Errorf("a server will refuse to start on %s", r.Dir)}
	case !r.OK():
		return fmt.Errorf("%s has problems, but the server can still start", r.Dir)
	}
	if a.JSON() {
		return nil
	}
	_, err := fmt.Fprintf(a.Out, "%s is intact: safe to start\n", r.Dir)
	return err
}
