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
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/monitorcmd"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/cmd/bsmtpd/internal/queuecmd"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// Bounds of what a shell is offered: nobody reads more, and nobody waits longer for it.
const (
	maxOffered   = 100
	maxLooked    = 1000 // messages among which IDs are sought
	offerTimeout = time.Second
)

// offer gives what may stand in a place, for a shell that has the word so far.
type offer = func(c *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective)

// completeAll tells shells what may stand behind every command and flag. For arguments it goes by the
// line that --help shows (LOGIN, DOMAIN, ID…), so a new command has it, too.
func completeAll(a *cli.App, c *cobra.Command) {
	for _, sub := range c.Commands() {
		completeAll(a, sub)
	}
	c.LocalFlags().VisitAll(func(f *pflag.Flag) {
		// The error says that somebody else does it already.
		_ = c.RegisterFlagCompletionFunc(f.Name, flagOffer(a, c, f))
	})
	if c.Runnable() && !c.HasSubCommands() && c.ValidArgsFunction == nil {
		c.ValidArgsFunction = func(c *cobra.Command, args []string, prefix string) ([]cobra.Completion, cobra.ShellCompDirective) {
			return argumentOffer(a, c, args, prefix)
		}
	}
}

// flagWords are flags with fixed words.
func flagWords(c *cobra.Command, f *pflag.Flag) []string {
	switch f.Name {
	case "output":
		return []string{"table", "json", "csv"}
	case "state":
		switch {
		case c.Name() == "summary":
			return []string{wire.StateQuarantine}
		case c.Parent() != nil && c.Parent().Name() == "history":
			return monitorcmd.HistoryStates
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
		return []string{"operator", "helpdesk", "partner"}
	case "locale", "customer-text":
		return []string{"en", "nl"}
	case "format":
		if subcommandPath(c) == "port25 export" {
			return []string{"list", "nft", "json"}
		}
		return []string{"csv", "jsonl"}
	case "access":
		return []string{"dialup", "isdn", "adsl"}
	case "plan":
		return []string{"free", "paid"}
	case "by":
		if c.Name() == "summary" {
			return []string{"queue", "sender", "client"}
		}
	case "sort":
		if c.Name() == "summary" {
			return []string{"messages", "bytes", "oldest", "quota", "name"}
		}
	}
	if words := strings.Split(f.Value.Type(), "|"); len(words) > 1 {
		return words
	}
	for _, s := range policy.AllSettings() {
		if s.Key == f.Name {
			return s.Values
		}
	}
	return nil
}

func flagOffer(a *cli.App, c *cobra.Command, f *pflag.Flag) offer {
	if words := flagWords(c, f); len(words) > 0 {
		return cobra.FixedCompletions(words, cobra.ShellCompDirectiveNoFileComp|cobra.ShellCompDirectiveKeepOrder)
	}
	switch f.Name {
	case "account":
		return listOffer(a, "LOGIN")
	case "domain":
		return listOffer(a, "DOMAIN")
	case "queue":
		return listOffer(a, "QUEUE")
	case "id":
		return listOffer(a, "ID")
	case "data":
		return cobra.FixedCompletions(nil, cobra.ShellCompDirectiveFilterDirs)
	case "config", "token-file", "ca", "import":
		return cobra.FixedCompletions(nil, cobra.ShellCompDirectiveDefault) // files
	}
	return cobra.NoFileCompletions
}

func listOffer(a *cli.App, word string) offer {
	return func(c *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
		return ask(a, c, []string{word}, args, begun), cobra.ShellCompDirectiveNoFileComp
	}
}

// argumentOffer offers what the command takes in this place.
func argumentOffer(a *cli.App, c *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
	places := places(c.Use)
	i := len(args)
	if n := len(places); i >= n {
		if n == 0 || !strings.Contains(places[n-1], "...") {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		i = n - 1
	}
	if c.Name() == "add" && i == 0 && slices.Contains([]string{"account", "domain", "user"}, c.Parent().Name()) {
		return nil, cobra.ShellCompDirectiveNoFileComp // it does not exist yet
	}
	var fixed, kinds []string
	directive := cobra.ShellCompDirectiveNoFileComp
	for _, word := range strings.FieldsFunc(flagAndValue.ReplaceAllString(places[i], ""), func(r rune) bool { return strings.ContainsRune("|{}[]. ", r) }) {
		switch {
		case word == "FILE":
			directive = cobra.ShellCompDirectiveDefault
		case word[0] == '-':
		case word != strings.ToLower(word):
			kinds = append(kinds, word)
		case strings.HasPrefix(word, begun):
			fixed = append(fixed, word)
		}
	}
	return append(fixed, ask(a, c, kinds, args, begun)...), directive
}

// argument is one in the line that tells how a command is used: choices in braces or brackets, or one
// word. What stands behind a flag, or behind a "|" that is in no bracket, is another way of use.
var (
	argument     = regexp.MustCompile(`\{[^}]*\}(?:\.\.\.)?|\[[^\]]*\](?:\.\.\.)?|\S+`)
	flagAndValue = regexp.MustCompile(`--\S+ [A-Z]+`)
)

func places(use string) (all []string) {
	words := argument.FindAllString(use, -1)
	for _, w := range words[min(1, len(words)):] {
		if w == "|" || w[0] == '-' && len(all) > 0 {
			break
		}
		if w[0] != '-' {
			all = append(all, w)
		}
	}
	return all
}

// ask asks the running server what there is of some kinds. Where none answers, or not at once, nothing
// is offered, and nothing said: somebody is in the middle of a line.
func ask(a *cli.App, c *cobra.Command, kinds, args []string, begun string) (all []cobra.Completion) {
	if len(kinds) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), offerTimeout)
	defer cancel()
	cl, err := a.Connect()
	if err != nil {
		return nil
	}
	cl.ReadStale(nil) // what this node knows is enough, and does not wait for the others
	for _, kind := range kinds {
		for name, err := range things(ctx, a, cl, c, kind, args, begun) {
			if err != nil || len(all) >= maxOffered {
				break
			}
			id, _, _ := strings.Cut(name, "\t")
			if strings.HasPrefix(id, begun) && !slices.Contains(args, id) && !slices.Contains(all, name) {
				all = append(all, name)
			}
		}
	}
	return all
}

// things are those of a kind, by the word for it in the help. Each is a name, with what it is behind a tab.
func things(ctx context.Context, a *cli.App, cl *client.Client, c *cobra.Command, word string, args []string, begun string) iter.Seq2[string, error] {
	from := client.Page{After: before(begun), Limit: maxOffered}
	switch word {
	case "LOGIN":
		return names(cl.Accounts(ctx, from), func(v wire.Account) string { return string(v.Login) })
	case "DOMAIN", "@DOMAIN":
		return names(cl.Domains(ctx, "", from), func(v wire.Domain) string { return string(v.Name) + "\t" + string(v.Login) })
	case "QUEUE", "account/LOGIN", "out/DOMAIN":
		if slices.Contains([]string{queuecmd.BounceVerb.Name, queuecmd.RemoveVerb.Name, queuecmd.RequeueVerb.Name, queuecmd.PurgeVerb.Name}, c.Name()) {
			break // they work on messages
		}
		return names(cl.Queues(ctx, false, false, from), func(v wire.QueueSummary) string { return v.Queue + "\t" + output.Plural(v.Messages, "message") })
	case "NAME", "USER", "PARTNER":
		if c.Parent().Name() == "user" || word != "NAME" {
			return names(cl.People(ctx, client.Page{Limit: maxLooked}), func(v wire.Person) string { return v.Name + "\t" + v.Role })
		}
	case "NODE":
		return func(yield func(string, error) bool) {
			all, err := cl.Cluster(ctx)
			for i := range all.Members {
				if !yield(all.Members[i].Node, nil) {
					return
				}
			}
			if err != nil {
				yield("", err)
			}
		}
	case "SERVER":
		if len(args) > 0 {
			return names(cl.RelayServers(ctx, mail.Login(args[0]), from), func(v wire.RelayServer) string { return v.Server + "\t" + output.Sanitize(v.Note) })
		}
	case "ID", "MESSAGE-ID":
		return messageIDs(ctx, a, cl, c)
	}
	return func(func(string, error) bool) {}
}

// messageIDs are those that a command is about.
func messageIDs(ctx context.Context, a *cli.App, cl *client.Client, c *cobra.Command) iter.Seq2[string, error] {
	var f wire.Filter
	switch c.Parent().Name() + " " + c.Name() {
	case "queue requeue", "queue purge":
		f.State = wire.StateTrash
	case "queue release":
		f.State = wire.StateHold
	case "mailbox show", "mailbox remove":
		f.State = wire.StateMailbox
	case "history show":
		return names(cl.History(ctx, wire.HistoryFilter{}, client.Page{Limit: maxLooked}), func(v wire.HistoryRow) string {
			return v.ID + "\t" + output.Sanitize(v.Sender+" to "+strings.Join(v.Recipients, " "))
		})
	}
	if c.Parent().Name() == "quarantine" {
		f.State = wire.StateQuarantine
	}
	return names(cl.Messages(ctx, f, client.Page{Limit: maxLooked}), func(v wire.QueueRow) string {
		return v.QueueID + "\t" + output.Sanitize(v.Sender+" to "+output.FirstOf(queuecmd.AddressesOf(v.Recipients)))
	})
}

func names[T any](rows iter.Seq2[T, error], name func(T) string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		for v, err := range rows {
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

// before is a cursor behind which the first name stands that begins so, or nearly: names are in order.
func before(begun string) string {
	if begun == "" {
		return ""
	}
	last := len(begun) - 1
	return begun[:last] + string(rune(begun[last]-1)) + "~"
}
