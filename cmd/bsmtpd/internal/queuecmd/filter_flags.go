package queuecmd

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// AllKeyword is the argument that is required to apply a command to every message.
const AllKeyword = "ALL"

// States lists the valid values of --state.
var States = []string{"queued", wire.StateActive, wire.StateDeferred, wire.StateHold, wire.StateMailbox,
	wire.StateQuarantine, wire.StateTrash, "bounced", wire.StateDeleted}

// FilterFlags holds the flags that select messages.
type FilterFlags struct {
	conditions
	senderName, recipientName, newerName *cli.FlagAlias // nil if the flag has no alias
}

// conditions holds the values of FilterFlags.
type conditions struct {
	account, queue, domain string
	sender, recipient      string
	older, newer           string
	larger, smaller        string
	client                 string
	state, folder          string
	rule, heldFor          string
	since, until, subject  string
	sent                   bool
	sentBy                 string
}

// IsEmpty reports whether the flags give no condition.
func (f *FilterFlags) IsEmpty() bool { return f.conditions == conditions{} }

const folderHelp = "match mailbox mail in the folder with this name or special use, such as Junk; " +
	"Trash includes subfolders and names such as Deleted Items; --older counts from arrival"

const sentByHelp = "like --sent, for one sender: a sending server's IP address, LOGIN/SERVER for a server or sending account, " +
	"LOGIN/- for the account's password, or a mailbox user's login or address"

func (f *FilterFlags) addTo(c *cobra.Command) {
	s := c.Flags()
	s.StringVar(&f.queue, "queue", "", "match this queue: account/LOGIN, mailbox/LOGIN, quarantine/LOGIN or out/DOMAIN")
	s.StringVar(&f.state, "state", "", "match this state: "+strings.Join(States, ", "))
	s.StringVar(&f.rule, "rule", "", "match mail held or suspended by the rule with this number")
	s.StringVar(&f.heldFor, "held-for", "", "match mail held because this sending server was unsafe: LOGIN/SERVER, or LOGIN for all its servers; both include mail from its former addresses")
	s.StringVar(&f.folder, "folder", "", folderHelp)
	s.BoolVar(&f.sent, "sent", false, "match only outbound mail that customers submitted, with any envelope sender; not forwarded mail")
	s.StringVar(&f.sentBy, "sent-by", "", sentByHelp)
	f.addMessageFlags(c)
	s.Lookup("account").Usage += "; with --sent, mail from it and its mailbox users"
	f.newerName = cli.AliasFlag(c, "newer", "since")
}

// addMessageFlags adds the flags that the queue and quarantine commands share.
func (f *FilterFlags) addMessageFlags(c *cobra.Command) {
	s := c.Flags()
	s.StringVar(&f.account, "account", "", "match mail addressed to this account")
	s.StringVar(&f.domain, "domain", "", "match this recipient domain")
	s.StringVar(&f.sender, "sender", "",
		"match this envelope sender: an address, @DOMAIN, *PART*, <> for the null sender, or unknown for imported mail")
	s.StringVar(&f.recipient, "recipient", "", "match this recipient (same syntax as --sender)")
	s.StringVar(&f.client, "client", "", "match this client IP address or network")
	s.StringVar(&f.older, "older", "", "minimum message age, such as 90s, 20m, 4h or 3d")
	s.StringVar(&f.newer, "newer", "", "maximum message age")
	s.StringVar(&f.larger, "larger", "", "minimum message size, such as 4096, 200kB or 10MiB")
	s.StringVar(&f.smaller, "smaller", "", "maximum message size")
	f.senderName = cli.AliasFlag(c, "sender", "from")
	f.recipientName = cli.AliasFlag(c, "recipient", "to")
}

// AddQuarantineFlags adds the flags of the quarantine commands. Their --since is a flag of its own, not an alias of --newer.
func (f *FilterFlags) AddQuarantineFlags(c *cobra.Command) {
	f.addMessageFlags(c)
	s := c.Flags()
	c.PreRunE = func(c *cobra.Command, _ []string) error { return cli.RejectEmptyFlags(c, "subject", "header-from") }
	s.StringVar(&f.subject, "subject", "", "match this part of the subject, ignoring case")
	s.StringVar(&f.since, "since", "", "earliest arrival time, such as 2h, yesterday, 14:30, 2026-12-24 or \"2026-12-24 14:30\"")
	s.StringVar(&f.until, "until", "", "latest arrival time (same syntax as --since)")
}

// Filter converts the flags to an API filter. Invalid values are usage errors.
func (f *FilterFlags) Filter(a *cli.App) (wire.Filter, error) {
	out := wire.Filter{Queue: f.queue, Sender: f.sender, Recipient: f.recipient, State: cli.APIState(f.state), Subject: f.subject,
		Folder: f.folder, HeldFor: f.heldFor}
	var err error
	if out.Since, err = cli.ParseTime("--since", f.since, time.Now(), false); err != nil {
		return out, err
	}
	if out.Until, err = cli.ParseTime("--until", f.until, time.Now(), true); err != nil {
		return out, err
	}
	if out.Account, err = a.ResolveLogin(f.account); err != nil {
		return out, err
	}
	if err := f.addSent(a, &out); err != nil {
		return out, err
	}
	if f.queue != "" && !isQueueName(f.queue) {
		return out, cli.Usagef("--queue %s: use account/LOGIN, mailbox/LOGIN, quarantine/LOGIN or out/DOMAIN", f.queue)
	}
	if f.domain != "" {
		d, err := mail.ParseDomain(idn.ToASCII(f.domain))
		if err != nil {
			return out, cli.Usagef("--domain: %v", err)
		}
		out.Domain = string(d)
	}
	if f.rule != "" {
		if out.Rule, err = parseRuleID(f.rule); err != nil {
			return out, err
		}
	}
	if f.client != "" {
		if out.Whom, err = cli.ParseClientAddress(f.client); err != nil {
			return out, err
		}
	}
	if out.MinAge, err = parseAge("--older", f.older); err != nil {
		return out, err
	}
	if out.MaxAge, err = f.maxAge(); err != nil {
		return out, err
	}
	if out.MinSize, err = parseSize("--larger", f.larger); err != nil {
		return out, err
	}
	if out.MaxSize, err = parseSize("--smaller", f.smaller); err != nil {
		return out, err
	}
	if f.smaller != "" && out.MaxSize == 0 { // the API takes 0 for no limit
		return out, cli.Usagef("--smaller %s: the size must be more than 0", f.smaller)
	}
	if f.state != "" && !slices.Contains(States, cmp.Or(cli.StateLabels[f.state], f.state)) {
		return out, cli.Usagef("--state %s: use %s", f.state, strings.Join(States, ", "))
	}
	notePartialAddress(a, f.senderName, f.sender)
	notePartialAddress(a, f.recipientName, f.recipient)
	return out, nil
}

// addSent adds --sent and --sent-by to a filter.
func (f *FilterFlags) addSent(a *cli.App, out *wire.Filter) error {
	if f.sent {
		out.Way = wire.WaySent
	}
	if !strings.Contains(f.sentBy, "@") {
		out.SentBy = f.sentBy
		return nil
	}
	login, err := a.ResolveLogin(f.sentBy)
	out.SentBy = string(login)
	return err
}

// maxAge converts --newer to the API's duration syntax. It explains a point in time, which the history accepts.
func (f *FilterFlags) maxAge() (string, error) {
	flag, remedy := "--newer", "use --since for a date or time"
	if f.newerName != nil {
		flag, remedy = f.newerName.Name(), "unlike \"history search\", it takes no date or time"
	}
	age, err := parseAge(flag, f.newer)
	if err == nil && age == "" && f.newer != "" {
		return "", cli.Usagef("%s %s: the age must be more than 0", flag, f.newer)
	}
	if err == nil {
		return age, nil
	}
	if _, timeErr := cli.ParseTime(flag, f.newer, time.Now(), false); timeErr != nil {
		return "", err
	}
	return "", cli.Usagef("%s %q: this command needs an age, such as 90s, 20m, 4h or 3d; %s", flag, f.newer, remedy)
}

// notePartialAddress explains why part of an address, which the history accepts, is unlikely to match.
func notePartialAddress(a *cli.App, flag *cli.FlagAlias, value string) {
	isKeyword := slices.ContainsFunc([]string{"", "<>", wire.UnknownSender, wire.NullSender}, func(keyword string) bool {
		return strings.EqualFold(value, keyword)
	})
	_, domain, _ := strings.Cut(value, "@")
	if isKeyword || domain != "" || strings.Contains(value, "*") {
		return
	}
	a.Note("%s %q is compared with whole addresses; use @DOMAIN for a domain, or %q for part of an address", flag.Name(), value, "*"+value+"*")
}

// NoteEnvelopeOnly explains an empty selection by sender, because the same address may match in the history.
func (f *FilterFlags) NoteEnvelopeOnly(a *cli.App) {
	_, domain, _ := strings.Cut(f.sender, "@")
	if domain == "" || strings.Contains(f.sender, "*") || a.JSON() {
		return
	}
	a.Note("%s matches only the envelope sender; to find the queue ID by the From header: bsmtpd history search --from %s",
		f.senderName.Name(), host.ShellQuote(f.sender))
}

// isQueueName reports whether s is a syntactically valid queue name.
func isQueueName(s string) bool {
	kind, name, _ := strings.Cut(s, "/")
	var err error
	switch kind {
	case "account", "mailbox", "quarantine":
		_, err = mail.ParseLogin(name)
	case "out":
		_, err = mail.ParseDomain(name)
	default:
		return false
	}
	return err == nil
}

func parseSize(flag, s string) (int64, error) {
	if s == "" {
		return 0, nil
	}
	n, err := mail.ParseSize(s)
	if err != nil {
		return 0, cli.Usagef("%s: %v", flag, err)
	}
	return int64(n), nil
}

// parseAge converts the value of an age flag to the API's duration syntax. It returns "" for an age of 0.
func parseAge(flag, s string) (string, error) {
	if s == "" {
		return "", nil
	}
	d, err := mail.ParseDuration(s)
	if err != nil {
		return "", cli.Usagef("%s: %v", flag, err)
	}
	if d == 0 {
		return "", nil
	}
	return d.String(), nil
}
