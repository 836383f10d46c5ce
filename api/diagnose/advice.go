package diagnose

import (
	"context"
	_ "embed"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/api/accounts"
	"bsmtpd/api/domaindns"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/topology"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/host"
	"bsmtpd/internal/i18n"
	"bsmtpd/mail"
	"bsmtpd/server/mailbox"
	"bsmtpd/spool"
)

//go:embed advice_en.txt
var adviceEN string

//go:embed advice_nl.txt
var adviceNL string

// AdviceHandler generates setup instructions for a customer's DNS and mail server.
type AdviceHandler struct {
	Node         Node
	Mailbox      *mailbox.Service // may be nil
	Host         host.Host
	Hostname     string
	Largest      func() int64   // may be nil
	Reached      func() Reached // may be nil
	ProbeTimeout func() time.Duration

	Sources   *topology.SourceHandler
	Addresses *topology.Addresses
	DNSChecks *domaindns.CheckHandler
}

// Register adds the handler's endpoints to the API.
func (h *AdviceHandler) Register(a huma.API) {
	endpoint.Register(a, endpoint.ForAccount(endpoint.ByLogin, endpoint.Operation("GET", "/accounts/{login}/advice", "accounts", "advise-account", "Get setup instructions for the customer, in the account's language", endpoint.ScopeRead)), h.advise)
}

// advising writes the advice for one account.
type advising struct {
	texts   i18n.Catalog
	fill    *strings.Replacer
	server  string // see wire.Advice
	sources []wire.Snippet
	hosts   []string // for MX records, the best first
	largest int64    // message that we take, bytes; 0: not known
	boxOnly bool     // see needsNoServer
	here    string   // his address at the provider
	doors   doors
	out     wire.Advice
}

func (h *AdviceHandler) advise(ctx context.Context, in *struct {
	endpoint.LoginPath
	DNS    bool   `query:"dns" default:"true" doc:"check the account's domains for host names that spammers guess, such as mail and mx"`
	Locale string `query:"locale" enum:"en,nl" doc:"language to use instead of the account's"`
}) (*endpoint.Response[wire.Advice], error) {
	acct, err := endpoint.LookupAccount(h.Node.Directory(), in.Login)
	if err != nil {
		return nil, err
	}
	login := acct.Login
	domains, err := h.Node.Directory().DomainsOf(login)
	if err != nil {
		return nil, err
	}
	addrs, missing, open, err := h.Addresses.PushSources(ctx)
	// Who has no domain yet may be about to set up a server, and is told how wherever that can be said.
	boxOnly := needsNoServer(h.Node.Directory(), acct, domains) && (len(domains) > 0 || len(open) > 0)
	if err == nil && len(open) > 0 && !boxOnly {
		err = mail.Fail(mail.Conflict, fmt.Sprintf("customers cannot allowlist node %s because it has no fixed source IP; set delivery.source_addresses on that node first", strings.Join(open, ", ")))
	}
	if err != nil {
		return nil, err
	}
	addrs, ahead, err := h.Sources.MergeAnnounced(addrs)
	if err != nil {
		return nil, err
	}
	q, _, err := h.Node.Spool().Queue(spool.AccountQueue(login))
	if err != nil && mail.KindOf(err) != mail.Broken {
		return nil, err
	}
	a := advising{texts: i18n.Parse(adviceEN), server: serverOf(q.LastBanner), sources: topology.Snippets(topology.WithUpcoming(addrs, ahead))}
	a.out = wire.Advice{Account: login, Locale: in.Locale, Server: a.server, Missing: missing}
	if in.Locale == "" {
		a.out.Locale = string(acct.Locale)
	}
	if a.out.Locale == string(directory.LocaleNL) {
		a.texts = i18n.Parse(adviceNL)
	} else {
		a.out.Locale = string(directory.LocaleEN)
	}
	a.hosts, a.largest = h.Addresses.MXHosts(), 0
	a.boxOnly, a.here, a.doors = boxOnly, accounts.AddressHere(h.Node.Directory(), login), h.doors()
	if h.Largest != nil {
		a.largest = h.Largest()
	}
	guessed := ""
	if in.DNS {
		guessed = h.guessable(ctx, pushedOf(domains))
	}
	a.write(acct, domains, a.listed(addrs, ahead), guessed)
	if h.Reached != nil {
		if err := a.writeRelay(ctx, h, login, domains, in.DNS); err != nil {
			return nil, err
		}
	}
	return &endpoint.Response[wire.Advice]{Body: a.out}, nil
}

const shownDomains = 5

// write has the steps in the order in which no mail is lost while a domain moves here: first his
// server takes our mail, then the MX records lead to us, and then nobody else is let in.
func (a *advising) write(acct *directory.Account, domains []directory.Domain, addresses, guessed string) {
	named, names := domains, []string{}
	if !a.boxOnly {
		named = pushedOf(domains)
	}
	for _, d := range named[:min(len(named), shownDomains)] {
		names = append(names, string(d.Name))
	}
	if len(named) > shownDomains {
		names = append(names, "…")
	}
	if len(domains) == 0 && a.boxOnly {
		names = []string{a.here}
	} else if len(domains) == 0 {
		names = []string{string(acct.Login)}
	}
	a.fill = strings.NewReplacer("{domains}", strings.Join(names, ", "), "{domain}", names[0], "{addresses}", addresses, "{missing}", strings.Join(a.out.Missing, ", "), "{found}", guessed, "{field}", policy.SummaryHeader, "{largest}", fmt.Sprintf("%d MB", a.largest/1e6))
	if a.boxOnly {
		a.writeBox(domains)
		return
	}
	a.out.Text = a.say("intro")

	var first []string
	if len(a.out.Missing) > 0 {
		first = []string{"incomplete"}
	}
	a.section("let-in", append(first, "let-in"), a.of(a.sources, "postfix", "exim", "exchange", "microsoft365", "spf"))
	if a.largest > 0 {
		a.section("size", []string{"size"}, a.of(sizeSnippets(a.largest), "postfix", "exim", "exchange", "microsoft365"))
	}
	if acct.Filtered {
		about := []string{"recipients", "recipients-list"}
		if a.server == "exchange" || a.server == "" {
			about[1] = "recipients-exchange"
		}
		a.section("recipients", about, a.of(recipientSnippets, "postfix", "exim", "exchange", "microsoft365"))
	}
	a.section("refuse", []string{"refuse"}, nil)
	if len(a.hosts) > 0 && len(domains) > 0 {
		a.section("mx", []string{"mx", "mx-before"}, []wire.Snippet{mxSnippet(domains, a.hosts)})
	}
	a.section("only-us", append(first, "only-us", "only-us-later"), a.of(a.sources, "nftables", "cisco", topology.PostfixLockdown, topology.Microsoft365Lockdown))
	aboutNames := []string{"names"}
	if guessed != "" {
		aboutNames = append(aboutNames, "names-found")
	}
	a.section("names", aboutNames, nil)
	if acct.Filtered {
		a.section("fields", []string{"fields", "fields-summary"}, a.of(markSnippets, "exchange", "microsoft365", "sieve"))
	}
	if at := a.whereToCollect(); len(at) > 0 && len(named) < len(domains) { // some of them are boxes
		a.section("box", at, nil)
	}
}

// writeBox is for a customer who needs no server.
func (a *advising) writeBox(domains []directory.Domain) {
	a.out.Text, a.out.Missing = a.say("intro-box"), nil
	a.section("box", append([]string{"box"}, a.whereToCollect()...), nil)
	if len(a.hosts) > 0 && len(domains) > 0 {
		a.section("mx", []string{"mx-box", "mx-before"}, []wire.Snippet{mxSnippet(domains, a.hosts)})
	}
}

// listed are the addresses in words: 192.0.2.1, 192.0.2.9 (from 15 January 2027).
func (a *advising) listed(addrs []netip.Addr, ahead []topology.UpcomingSource) string {
	var all []string
	for _, addr := range addrs {
		all = append(all, addr.String())
	}
	for _, one := range ahead {
		text, _ := a.texts.Translate("address-ahead", "address", one.Addr.String(), "day", i18n.FormatDate(a.out.Locale, one.From.Std()))
		all = append(all, text)
	}
	return strings.Join(all, ", ")
}

func (a *advising) say(name string) string { return a.fill.Replace(a.texts[name]) }

func (a *advising) section(title string, paragraphs []string, snippets []wire.Snippet) {
	if a.out.Locale == string(directory.LocaleNL) {
		snippets = withDutchComments(snippets)
	}
	n := wire.AdviceNote{Title: a.say(title + "-title"), Snippets: snippets}
	for _, p := range paragraphs {
		n.Text = append(n.Text, a.say(p))
	}
	a.out.Sections = append(a.out.Sections, n)
}

// of gives some snippets in order, those for the customer's server first.
func (a *advising) of(all []wire.Snippet, kinds ...string) []wire.Snippet {
	if i := slices.Index(kinds, a.server); i > 0 {
		kinds = slices.Concat(kinds[i:i+1], kinds[:i], kinds[i+1:])
	}
	var out []wire.Snippet
	for _, kind := range kinds {
		if i := slices.IndexFunc(all, func(s wire.Snippet) bool { return s.For == kind }); i >= 0 {
			out = append(out, all[i])
		}
	}
	return out
}

// recipientSnippets let a server refuse recipients that it does not have.
var recipientSnippets = []wire.Snippet{
	{For: "postfix", Text: "# /etc/postfix/main.cf: this is the default; do not leave it empty\nlocal_recipient_maps = proxy:unix:passwd.byname $alias_maps\n" +
		"# if Postfix relays to another server, verify recipients there\nsmtpd_recipient_restrictions = permit_mynetworks, permit_sasl_authenticated, reject_unauth_destination, reject_unverified_recipient, " + topology.PostfixClientAccess + "\nunverified_recipient_reject_code = 550\n"},
	{For: "exim", Text: "# in the acl_smtp_rcpt ACL\nrequire verify = recipient\n"},
	{For: "exchange", Text: "# Exchange Management Shell, from the Scripts folder\n./Install-AntispamAgents.ps1\nSet-RecipientFilterConfig -Enabled $true -RecipientValidationEnabled $true\n" +
		"Get-AcceptedDomain | Set-AcceptedDomain -AddressBookEnabled $true\nRestart-Service MSExchangeTransport\n" +
		"# export the recipient list to send to us\nGet-Recipient -ResultSize Unlimited | Select-Object DisplayName,@{n=\"EmailAddresses\";e={$_.EmailAddresses -join \";\"}} | Export-Csv -NoTypeInformation addresses.csv\n"},
	{For: "microsoft365", Text: "# Exchange Online PowerShell: an authoritative domain rejects unknown recipients\nGet-AcceptedDomain | Set-AcceptedDomain -DomainType Authoritative\n"},
}

// markSnippets move marked mail to a folder.
var markSnippets = []wire.Snippet{
	{For: "exchange", Text: "# Exchange Management Shell: move spam to the Junk folder\nNew-TransportRule -Name \"Marked by provider\" -HeaderContainsMessageHeader X-Spam-Flag -HeaderContainsWords YES -SetSCL 6\n"},
	{For: "microsoft365", Text: "# Exchange Online PowerShell: move spam to the Junk folder\nNew-TransportRule -Name \"Marked by provider\" -HeaderContainsMessageHeader X-Spam-Flag -HeaderContainsWords YES -SetSCL 6\n"},
	{For: "sieve", Text: "# Sieve, for Dovecot and Cyrus\nrequire \"fileinto\";\nif header :is \"X-Spam-Flag\" \"YES\" { fileinto \"Junk\"; }\n"},
}

// serverOf says by its banner what a server is, as snippets call it.
func serverOf(banner string) string {
	banner = strings.ToLower(banner)
	for _, known := range [][2]string{{".outlook.com", "microsoft365"}, {"microsoft esmtp", "exchange"}, {"postfix", "postfix"}, {"exim", "exim"}} {
		if strings.Contains(banner, known[0]) {
			return known[1]
		}
	}
	return ""
}

// guessable names hosts that spammers try, as "mail.jansen.example (192.0.2.10)".
func (h *AdviceHandler) guessable(ctx context.Context, domains []directory.Domain) string {
	ctx, cancel := context.WithTimeout(ctx, h.ProbeTimeout())
	defer cancel()
	domains = domains[:min(len(domains), maxCheckedDomains)]
	found := make([]string, 2*len(domains))
	var wg sync.WaitGroup
	for i := range found {
		name := [...]string{"mail.", "mx."}[i%2] + string(domains[i/2].Name)
		wg.Go(func() {
			if addrs, _, err := h.Host.DNS.Addrs(ctx, name); err == nil && len(addrs) > 0 {
				found[i] = fmt.Sprintf("%s = %s", name, addrs[0])
			}
		})
	}
	wg.Wait()
	return strings.Join(slices.DeleteFunc(found, func(s string) bool { return s == "" }), ", ")
}
