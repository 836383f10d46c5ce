package root

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/host"
	docs "bsmtpd/test/manual"
	"bsmtpd/test/tier"
)

// Every command in the manual exists under that name and accepts the flags shown. In a code block, it is also complete.
func TestCommandsInDocumentsAreUnderstood(t *testing.T) {
	tier.LongUnderRace(t)
	commands := docs.Commands(t, "../../../..", "bsmtpd")
	for _, c := range commands {
		if err := checkExample(t.Context(), c.Args, !c.Inline); err != nil {
			t.Errorf("%s: %v", c, err)
		}
	}
	if len(commands) < 100 {
		t.Errorf("found only %d commands", len(commands))
	}
}

func TestSuggestedCommandsAreUnderstood(t *testing.T) {
	for word, suggestion := range commandSuggestions {
		if strings.HasPrefix(suggestion, "systemctl ") {
			continue
		}
		if err := checkExample(t.Context(), strings.Fields(suggestion), false); err != nil {
			t.Errorf("%s: %v", word, err)
		}
	}
}

func TestMistakesInExamplesAreFound(t *testing.T) {
	for line, want := range map[string]string{
		"queue lst":                       "unknown subcommand",
		"queue":                           "subcommand is missing",
		"queue list --since 1h":           "hidden",
		"queue list --colour":             "unknown flag",
		"queue list --limit many":         "many",
		"queue list --account":            "needs an argument",
		"queue list --newer soon":         "soon",
		"user add NAME --role boss":       "boss",
		"account add jansen --quota lots": "lots",
		"account show":                    "missing argument",
	} {
		if err := checkExample(t.Context(), strings.Fields(line), true); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want an error with %q", line, err, want)
		}
	}
}

// checkExample checks the arguments of one command. Unless it must be complete, it may omit arguments and the value of
// its last flag.
func checkExample(ctx context.Context, args []string, complete bool) error {
	a := cli.NewApp(strings.NewReader(""), io.Discard, io.Discard, nil)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	a.Host = host.Host{Net: offlineNet{cancel: cancel}, FS: host.MemFS(vfs.NewMem()), Name: a.Host.Name, Rand: a.Host.Rand}
	root := newRoot(a)
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	c, rest, err := root.Find(args)
	if err != nil {
		return err
	}
	if err := cmp.Or(parseExampleFlags(c, rest, complete), checkListedNames(c, args)); err != nil {
		return err
	}
	operands := c.Flags().Args()
	switch {
	case c.HasSubCommands() && len(operands) > 0 && !strings.Contains(c.Use, " ") && !docs.HasPlaceholder(operands[0]):
		return fmt.Errorf("unknown subcommand %s", operands[0])
	case !complete || c.Flags().Changed("help") || c.Flags().Changed("version"):
		return nil
	case c.FParseErrWhitelist.UnknownFlags: // set by rejectUnknownCommands
		return errors.New("the subcommand is missing")
	}
	err = cmp.Or(c.ValidateArgs(operands), c.ValidateRequiredFlags(), c.ValidateFlagGroups())
	if err != nil || slices.ContainsFunc(args, docs.HasPlaceholder) {
		return err
	}
	c.SetContext(ctx)
	return runOffline(c)
}

// parseExampleFlags parses the flags of c, and accepts a placeholder for any value.
func parseExampleFlags(c *cobra.Command, args []string, complete bool) error {
	c.InitDefaultHelpFlag()
	c.InitDefaultVersionFlag()
	err := c.Flags().ParseAll(args, func(f *pflag.Flag, value string) error {
		if docs.HasPlaceholder(value) {
			f.Changed = true
			return nil
		}
		if choices := flagChoices(c, f); len(choices) > 0 && f.Value.Type() != "bool" {
			// Completion offers only the usual values; the help may list more.
			valid := slices.Concat(choices, splitList(f.Usage))
			if slices.ContainsFunc(splitList(value), func(item string) bool { return !slices.Contains(valid, item) }) {
				return fmt.Errorf("--%s %s: the value is not one of %v", f.Name, value, choices)
			}
		}
		return c.Flags().Set(f.Name, value)
	})
	if _, noValue := errors.AsType[*pflag.ValueRequiredError](err); noValue && !complete {
		return nil
	}
	return err
}

func splitList(s string) []string { return strings.Fields(strings.ReplaceAll(s, ",", " ")) }

// checkListedNames returns an error if args select c or one of its flags by a name that the help does not list.
func checkListedNames(c *cobra.Command, args []string) error {
	for p := c; p.HasParent(); p = p.Parent() {
		if p.Hidden {
			return fmt.Errorf("%q is hidden", p.CommandPath())
		}
	}
	for _, arg := range args {
		name, isFlag := strings.CutPrefix(strings.Split(arg, "=")[0], "--")
		if f := c.Flags().Lookup(name); isFlag && f != nil && f.Hidden {
			return fmt.Errorf("--%s is hidden", f.Name)
		}
	}
	return nil
}

// runOffline runs a client command until it needs a file or the server, and returns its usage error, if any. Most
// commands parse durations, sizes and addresses only when they run. The lack of a terminal for a prompt is no error.
func runOffline(c *cobra.Command) error {
	usesRealFiles := slices.Contains([]string{"mailbox import", "mailbox export", "queue export"}, subcommandPath(c))
	if c.Flag("server") == nil || usesRealFiles {
		return nil
	}
	usage, ok := errors.AsType[*cli.UsageError](c.RunE(c, c.Flags().Args()))
	if dialed := c.Context().Err() != nil; ok && !dialed && !strings.Contains(usage.Error(), "terminal") {
		return usage
	}
	return nil
}

// offlineNet cancels the command at its first attempt to connect.
type offlineNet struct {
	host.Net
	cancel context.CancelFunc
}

func (n offlineNet) Dial(context.Context, string, netip.Addr, string) (net.Conn, error) {
	n.cancel()
	return nil, context.Canceled
}
