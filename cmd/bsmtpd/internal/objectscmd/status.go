package objectscmd

import (
	"fmt"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
)

func status(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "status",
		Short: "Show what the store holds, and whether each node can reach it",
		Long: `Show how much mail is in the object store, the progress of uploads or of a drain, and
whether each node can reach the store. Before "bsmtpd objects enable", this tests the
credentials, the bucket and the prefix without writing anything.`,
		Example: "  bsmtpd objects status",
		Args:    cli.ExactArgs(),
		RunE: a.WithClient(func(c *cobra.Command, _ []string, cl *client.Client) error {
			s, err := cl.Objects(c.Context())
			if err != nil {
				return err
			}
			if a.JSON() {
				return a.PrintJSON(s)
			}
			return printStatus(a, s)
		}),
	}
}

func printStatus(a *cli.App, s wire.ObjectStore) error {
	sheet := a.Sheet()
	line := sheet.WrappedLine // omits empty values
	line("state", describeMode(s))
	if s.Mode != wire.ObjectsOff {
		line("location", s.Location)
		if s.Configured != s.Location {
			line("this node uses", s.Configured)
		}
		line("mail in the store", a.Size(s.RemoteBytes))
		line("objects", fmt.Sprintf("%d with %s, of which %s is needed", s.Packs, output.Size(s.StoredBytes), output.Size(s.LiveBytes)))
	}
	if s.Mode == wire.ObjectsOn {
		line("due for upload", a.Size(s.WaitingBytes))
	}
	if s.Compacting {
		line("compaction", "running")
	}
	line("last compaction", s.CompactError)
	line("paused", s.Paused)
	line("error", s.Error)
	if s.DamagedPacks > 0 {
		line("damage", fmt.Sprintf(`%s missing or corrupt; run "bsmtpd objects repair"`, output.Plural(s.DamagedPacks, "object")))
	}
	if s.UnreadableChunks > 0 {
		line("skipped", fmt.Sprintf("%s could not be read; see the leader's log", output.Plural(s.UnreadableChunks, "chunk")))
	}
	if s.Mode != wire.ObjectsOff || s.Configured != "" {
		for _, n := range s.Nodes {
			line("node "+n.Node, describeNode(n))
		}
	}
	return sheet.Flush()
}

func describeMode(s wire.ObjectStore) string {
	switch {
	case s.Mode == wire.ObjectsOff && s.Configured == "":
		return `off; set objects.bucket on every node, and run "bsmtpd objects enable"`
	case s.Mode == wire.ObjectsOff:
		return fmt.Sprintf(`off; run "bsmtpd objects enable" to use %s`, s.Configured)
	case s.Mode == wire.ObjectsDraining && s.RemoteChunks == 0:
		return `drained; run "bsmtpd objects disable" to finish`
	case s.Mode == wire.ObjectsDraining:
		return fmt.Sprintf("draining, %s of %s done", output.Size(drained(s)), output.Size(s.DrainBytes))
	}
	return s.Mode
}

// drained returns how many bytes of mail have left the store since the drain began.
func drained(s wire.ObjectStore) int64 { return max(0, s.DrainBytes-s.RemoteBytes) }

func describeNode(n wire.ObjectStoreNode) string {
	if n.Error != "" {
		return n.Error
	}
	return fmt.Sprintf("reaches the store; %s free on its disk", output.Size(n.FreeBytes))
}
