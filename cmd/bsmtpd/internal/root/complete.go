package root

import (
	"context"
	"iter"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/accountcmd"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/monitorcmd"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/cmd/bsmtpd/internal/queuecmd"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// Limits that keep shell completion short and responsive.
const (
	maxCompletions = 100
	maxScanned     = 1000 // messages or users fetched to find completions
)

// CompletionTimeout is how long shell completion waits for the server. Tests raise it.
var CompletionTimeout = time.Second

// completeFunc returns the shell completions of a partly typed argument or flag value.
type completeFunc = func(c *cobra.Command, args []string, prefix string) ([]cobra.Completion, cobra.ShellCompDirective)

// registerCompletions sets up shell completion for the flags and arguments of c and its subcommands. Arguments are
// derived from the placeholders in the usage line (LOGIN, DOMAIN, ID and so on), so new commands get completion
// automatically.
func registerCompletions(a *cli.App, c *cobra.Command) {
	for _, sub := range c.Commands() {
		registerCompletions(a, sub)
	}
	c.LocalFlags().VisitAll(func(f *pflag.Flag) {
		// An error means that the flag already has a completion function.
		_ = c.RegisterFlagCompletionFunc(f.Name, flagCompleter(a, c, f))
	})
	if c.Runnable() && (!c.HasSubCommands() || strings.Contains(c.Use, " ")) && c.ValidArgsFunction == nil {
		c.ValidArgsFunction = func(c *cobra.Command, args []string, prefix string) ([]cobra.Completion, cobra.ShellCompDirective) {
			return completeArgument(a, c, args, prefix)
		}
	}
}

// flagChoices returns the fixed values that a flag accepts, or nil if it has none.
func flagChoices(c *cobra.Command, f *pflag.Flag) []string {
	switch f.Name {
	case "output":
		return []string{"table", "json", "csv"}
	case "state":
		switch {
		case c.Name() == "summary":
			return []string{wire.StateQuarantine, wire.StateTrash, wire.StateDeleted}
		case c.Parent() != nil && c.Parent().Name() == "history":
			return monitorcmd.HistoryStates
		case subcommandPath(c) == "account list":
			return accountcmd.AccountStates
		case subcommandPath(c) == "dns list":
			return []string{"wrong", "unconfirmed", "unknown", "removed"}
		}
		return queuecmd.States
	case "verdict":
		return monitorcmd.Verdicts
	case "event":
		return queuecmd.LoginEvents
	case "kind":
		if c.Parent().Name() == "domain" {
			return []string{"push", "mailbox", "catch-all"}
		}
	case "role":
		return []string{"operator", "support", "helpdesk", "partner"}
	case "software":
		return wire.ServerSoftware()
	case "customer-text":
		return []string{"en", "nl"}
	case "format":
		if subcommandPath(c) == "port25 export" {
			return []string{"list", "nft", "json"}
		}
		return []string{"csv", "jsonl"}
	case "by":
		if c.Name() == "summary" {
			return []string{"queue", "sender", "client"}
		}
	case "sort":
		if c.Name() == "summary" {
			return []string{"messages", "bytes", "oldest", "quota", "name"}
		}
	}
	if choices := strings.Split(f.Value.Type(), "|"); len(choices) > 1 {
		return choices
	}
	for _, field := range wire.AccountFields {
		if field.Flag == f.Name {
			return append(field.Values(), field.Examples...)
		}
	}
	for _, s := range policy.AllSettings() {
		if s.Key == f.Name {
			return s.Values
		}
	}
	return nil
}

func flagCompleter(a *cli.App, c *cobra.Command, f *pflag.Flag) completeFunc {
	if choices := flagChoices(c, f); len(choices) > 0 {
		return cobra.FixedCompletions(choices, cobra.ShellCompDirectiveNoFileComp|cobra.ShellCompDirectiveKeepOrder)
	}
	switch f.Name {
	case "account":
		return serverCompleter(a, "LOGIN")
	case "domain":
		return serverCompleter(a, "DOMAIN")
	case "partner":
		return serverCompleter(a, "PARTNER")
	case "queue":
		return serverCompleter(a, "QUEUE")
	case "id":
		return serverCompleter(a, "ID")
	case "data":
		return cobra.FixedCompletions(nil, cobra.ShellCompDirectiveFilterDirs)
	case "config", "token-file", "ca", "import":
		return cobra.FixedCompletions(nil, cobra.ShellCompDirectiveDefault) // complete file names
	}
	return cobra.NoFileCompletions
}

func serverCompleter(a *cli.App, placeholder string) completeFunc {
	return func(c *cobra.Command, args []string, prefix string) ([]cobra.Completion, cobra.ShellCompDirective) {
		return fetchCompletions(a, c, []string{placeholder}, args, prefix), cobra.ShellCompDirectiveNoFileComp
	}
}

// completeArgument completes the next positional argument of c.
func completeArgument(a *cli.App, c *cobra.Command, args []string, prefix string) ([]cobra.Completion, cobra.ShellCompDirective) {
	params := usageArgs(c.Use)
	i := len(args)
	if n := len(params); i >= n {
		if n == 0 || !strings.Contains(params[n-1], "...") {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		i = n - 1
	}
	if c.Name() == "add" && i == 0 && slices.Contains([]string{"account", "domain", "user"}, c.Parent().Name()) {
		return nil, cobra.ShellCompDirectiveNoFileComp // the name does not exist yet
	}
	var fixed, placeholders []string
	directive := cobra.ShellCompDirectiveNoFileComp
	for _, word := range strings.FieldsFunc(flagValuePattern.ReplaceAllString(params[i], ""), func(r rune) bool { return strings.ContainsRune("|{}[]. ", r) }) {
		switch {
		case word == "FILE":
			directive = cobra.ShellCompDirectiveDefault
		case word[0] == '-':
		case word != strings.ToLower(word):
			placeholders = append(placeholders, word)
		case strings.HasPrefix(word, prefix):
			fixed = append(fixed, word)
		}
	}
	return append(fixed, fetchCompletions(a, c, placeholders, args, prefix)...), directive
}

// usageArgPattern matches one argument in a usage line: alternatives in braces or brackets, or a single word. Text
// after a flag or an unbracketed "|" describes another form of the command. flagValuePattern matches a flag with
// its placeholder.
var (
	usageArgPattern  = regexp.MustCompile(`\{[^}]*\}(?:\.\.\.)?|\[[^\]]*\](?:\.\.\.)?|\S+`)
	flagValuePattern = regexp.MustCompile(`--\S+ [A-Z]+`)
)

func usageArgs(use string) (args []string) {
	words := usageArgPattern.FindAllString(use, -1)
	for _, w := range words[min(1, len(words)):] {
		if w == "|" || w[0] == '-' && len(args) > 0 {
			break
		}
		if w[0] != '-' {
			args = append(args, w)
		}
	}
	return args
}

// fetchCompletions fetches the completions for the placeholders from the running server. If the server is
// unreachable or slow, it fails silently, because the user is in the middle of typing a command.
func fetchCompletions(a *cli.App, c *cobra.Command, placeholders, args []string, prefix string) (completions []cobra.Completion) {
	if len(placeholders) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), CompletionTimeout)
	defer cancel()
	cl, err := a.Connect()
	if err != nil {
		return nil
	}
	cl.ReadStale(nil) // local data is sufficient, and avoids waiting for other nodes
	partial := false
	for _, placeholder := range placeholders {
		scanned := 0
		for name, err := range listCandidates(ctx, a, cl, c, placeholder, args, prefix) {
			if err != nil {
				partial = partial || scanned > 0
				break
			}
			scanned++
			id, _, _ := strings.Cut(name, "\t")
			if strings.HasPrefix(id, prefix) && !slices.Contains(args, id) && !slices.Contains(completions, name) {
				completions = append(completions, name)
			}
			if len(completions) > maxCompletions { // the shell would insert the common prefix of an incomplete list
				return cobra.AppendActiveHelp(nil, "There are too many matches; type more of the name.")
			}
		}
		partial = partial || scanned == maxScanned
	}
	if partial {
		return cobra.AppendActiveHelp(completions, "There may be more matches; use the list or search command to find them.")
	}
	return completions
}

// listCandidates returns the possible values of a usage placeholder, such as LOGIN. Each is a name, optionally
// followed by a tab and a description.
func listCandidates(ctx context.Context, a *cli.App, cl *client.Client, c *cobra.Command, placeholder string, args []string, prefix string) iter.Seq2[string, error] {
	page := client.Page{After: cursorBefore(prefix), Limit: 2 * maxCompletions} // enough to tell whether there are more
	switch placeholder {
	case "LOGIN":
		return mapNames(cl.Accounts(ctx, page), func(v wire.Account) string { return string(v.Login) })
	case "DOMAIN", "@DOMAIN":
		return mapNames(cl.Domains(ctx, "", page), func(v wire.Domain) string { return string(v.Name) + "\t" + string(v.Login) })
	case "QUEUE", "account/LOGIN", "out/DOMAIN":
		if slices.Contains([]string{queuecmd.BounceAction.Name, queuecmd.RemoveAction.Name, queuecmd.RequeueAction.Name, queuecmd.PurgeAction.Name}, c.Name()) {
			break // these commands do not accept queue names
		}
		return mapNames(cl.Queues(ctx, false, false, page), func(v wire.QueueSummary) string { return v.Queue + "\t" + output.Plural(v.Messages, "message") })
	case "NAME", "USER", "PARTNER":
		if c.Parent().Name() == "user" || placeholder != "NAME" {
			return mapNames(cl.Users(ctx, client.Page{Limit: maxScanned}), func(v wire.User) string { return v.Name + "\t" + v.Role })
		}
	case "NODE":
		return func(yield func(string, error) bool) {
			status, err := cl.Cluster(ctx)
			for i := range status.Members {
				if !yield(status.Members[i].Node, nil) {
					return
				}
			}
			if err != nil {
				yield("", err)
			}
		}
	case "SERVER":
		if len(args) > 0 {
			return mapNames(cl.RelayServers(ctx, mail.Login(args[0]), page), func(v wire.RelayServer) string { return v.Server + "\t" + output.Sanitize(v.Note) })
		}
	case "ID", "MESSAGE-ID":
		return messageIDs(ctx, cl, c)
	}
	return func(func(string, error) bool) {}
}

// messageIDs returns the IDs of the messages that the command c can apply to.
func messageIDs(ctx context.Context, cl *client.Client, c *cobra.Command) iter.Seq2[string, error] {
	var f wire.Filter
	switch c.Parent().Name() + " " + c.Name() {
	case "queue requeue", "queue purge":
		f.State = wire.StateTrash
	case "queue release":
		f.State = wire.StateHold
	case "mailbox show", "mailbox remove":
		f.State = wire.StateMailbox
	case "history show":
		return mapNames(cl.History(ctx, wire.HistoryFilter{}, client.Page{Limit: maxScanned}), func(v wire.HistoryRow) string {
			return v.ID + "\t" + output.Sanitize(v.Sender+" to "+strings.Join(v.Recipients, " "))
		})
	}
	if c.Parent().Name() == "quarantine" {
		f.State = wire.StateQuarantine
	}
	return mapNames(cl.Messages(ctx, f, client.Page{Limit: maxScanned}), func(v wire.QueueRow) string {
		return v.QueueID + "\t" + output.Sanitize(v.Sender+" to "+output.AbbreviateList(queuecmd.RecipientAddresses(v.Recipients)))
	})
}

func mapNames[T any](items iter.Seq2[T, error], name func(T) string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		for v, err := range items {
			if err != nil {
				yield("", err)
				return
			}
			if !yield(name(v), nil) {
				return
			}
		}
	}
}

// cursorBefore returns a pagination cursor that sorts just before the names that start with prefix.
func cursorBefore(prefix string) string {
	if prefix == "" {
		return ""
	}
	last := len(prefix) - 1
	return prefix[:last] + string(rune(prefix[last]-1)) + "~"
}
