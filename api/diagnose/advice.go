package diagnose

import (
	"cmp"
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
	"bsmtpd/server/autoconfig"
	"bsmtpd/server/mailbox"
	"bsmtpd/spool"
)

//go:embed advice_en.txt
var adviceEN string

//go:embed advice_nl.txt
var adviceNL string

// AdviceHandler generates setup instructions for a customer's DNS and mail server.
type AdviceHandler struct {
	Node           Node
	Mailbox        *mailbox.Service // may be nil
	Host           host.Host
	Hostname       string
	MaxMessageSize func() int64        // may be nil
	ServiceAddrs   func() ServiceAddrs // may be nil
	ProbeTimeout   func() time.Duration

	MailClientSettings func() autoconfig.Settings // may be nil

	Sources   *topology.SourceHandler
	Addresses *topology.Addresses
	DNSChecks *domaindns.CheckHandler
}

// Register adds the handler's endpoints to the API.
func (h *AdviceHandler) Register(a huma.API) {
	endpoint.NewGroup(a, "accounts").ForAccount(endpoint.ByLogin).WithReadScope().Handle("GET", "/accounts/{login}/advice", "advise-account",
		"Get setup instructions for the customer, in the account's language", h.advise)
}

// adviceBuilder builds the setup instructions for one account.
type adviceBuilder struct {
	catalog      i18n.Catalog
	replacer     *strings.Replacer
	serverType   string // the selected software, or else wire.SetupGuide.Server
	sources      []wire.Snippet
	mxHosts      []string // hostnames for MX records, most preferred first
	maxSize      int64    // largest accepted message in bytes; 0 if unknown
	quotaBytes   int64
	mailboxOnly  bool   // see needsNoServer
	providerAddr string // the account's email address at the provider's domain
	ports        mailboxPorts
	out          wire.SetupGuide
}

// adviceRequest holds the parameters of a request for setup instructions.
type adviceRequest struct {
	endpoint.LoginPath
	DNS      bool   `query:"dns" default:"true" doc:"look up SPF and DMARC records, and host names that spammers guess, such as mail and mx"`
	Locale   string `query:"locale" enum:"en,nl" doc:"language to use instead of the account's"`
	Software string `query:"software" maxLength:"100" doc:"omit the settings for other mail servers than this one, such as postfix or exchange"`
}

func (h *AdviceHandler) advise(ctx context.Context, in *adviceRequest) (*endpoint.Response[wire.SetupGuide], error) {
	software, err := wire.ParseServerSoftware(in.Software)
	if err != nil && in.Software != "" {
		return nil, mail.Fail(mail.Invalid, "software: "+err.Error())
	}
	acct, err := endpoint.LookupAccount(h.Node.Directory(), in.Login)
	if err != nil {
		return nil, err
	}
	login := acct.Login
	domains, err := h.Node.Directory().DomainsOf(login)
	if err != nil {
		return nil, err
	}
	addrs, missing, unbound, err := h.Addresses.PushSources(ctx)
	// A customer without domains may be about to set up a server, so they get the server instructions if all source
	// IPs are fixed.
	mailboxOnly := needsNoServer(h.Node.Directory(), acct, domains) && (len(domains) > 0 || len(unbound) > 0)
	if err == nil && len(unbound) > 0 && !mailboxOnly {
		err = mail.Failf(mail.Conflict, "customers cannot allowlist node %s because it has no fixed source IP; set delivery.source_addresses on that node first, or delivery.public_addresses behind NAT", strings.Join(unbound, ", "))
	}
	if err != nil {
		return nil, err
	}
	addrs, upcoming, err := h.Sources.MergeAnnounced(addrs)
	if err != nil {
		return nil, err
	}
	q, _, err := h.Node.Spool().Queue(spool.AccountQueue(login))
	if endpoint.IsFatal(err) {
		return nil, err
	}
	a := adviceBuilder{catalog: i18n.Parse(adviceEN), sources: topology.Snippets(topology.WithUpcoming(addrs, upcoming))}
	a.out = wire.SetupGuide{Account: login, Locale: in.Locale, Server: detectServerType(q.LastBanner), Software: software, Missing: missing}
	a.serverType = cmp.Or(software, a.out.Server)
	if in.Locale == "" {
		a.out.Locale = string(acct.Locale)
	}
	if a.out.Locale == string(directory.LocaleNL) {
		a.catalog = i18n.Parse(adviceNL)
	} else {
		a.out.Locale = string(directory.LocaleEN)
	}
	a.mxHosts, a.maxSize = h.Addresses.MXHosts(), 0
	a.mailboxOnly, a.providerAddr, a.ports = mailboxOnly, accounts.ProviderAddress(h.Node.Directory(), login), h.mailboxPorts()
	if h.MaxMessageSize != nil {
		a.maxSize = h.MaxMessageSize()
	}
	_, limits := h.Node.Settings()
	a.quotaBytes = limits.QuotaOf(acct)
	guessableHosts := ""
	if in.DNS {
		guessableHosts = h.findGuessableHosts(ctx, pushedDomains(domains))
	}
	a.write(acct, domains, a.formatSources(addrs, upcoming), guessableHosts)
	if h.ServiceAddrs != nil {
		if err := a.writeRelay(ctx, h, login, domains, in.DNS); err != nil {
			return nil, err
		}
	}
	return endpoint.Respond(a.out), nil
}

const maxShownDomains = 5

// write adds the sections on inbound mail, in an order that loses no mail during a migration. First the customer's
// server accepts mail from the provider, then the MX records are changed, and only then are other hosts blocked.
func (a *adviceBuilder) write(acct *directory.Account, domains []directory.Domain, addresses, guessableHosts string) {
	shown, names := domains, []string{}
	if !a.mailboxOnly {
		shown = pushedDomains(domains)
	}
	for _, d := range shown {
		names = append(names, string(d.Name))
	}
	if len(domains) == 0 && a.mailboxOnly {
		names = []string{a.providerAddr}
	} else if len(domains) == 0 {
		names = []string{string(acct.Login)}
	}
	a.replacer = strings.NewReplacer("{domains}", abbreviateDomains(names), "{domain}", names[0], "{addresses}", addresses,
		"{missing}", strings.Join(a.out.Missing, ", "), "{found}", guessableHosts, "{field}", policy.SummaryHeader,
		"{largest}", formatSizeLimit(a.largestMessage()))
	if a.mailboxOnly {
		a.writeMailboxOnly(domains)
		return
	}
	a.out.Text = a.text("intro")

	var preamble []string
	if len(a.out.Missing) > 0 {
		preamble = []string{"incomplete"}
	}
	allowlist := append(slices.Clone(preamble), "allowlist")
	if a.serverType == "stalwart" || a.serverType == "" {
		allowlist = append(allowlist, "allowlist-stalwart", "allowlist-stalwart-rate")
	}
	a.addSection("allowlist", allowlist, a.selectSnippets(a.sources, "postfix", "exim", "exchange", "microsoft365", "qmail", "plesk", "kopano", "spf", "fail2ban"))
	if a.maxSize > 0 {
		a.addSection("size", a.sizeParagraphs("size"), a.selectSnippets(sizeSnippets(a.maxSize), "postfix", "exim", "exchange", "microsoft365", "qmail", "plesk"))
	}
	if acct.Filtered {
		paragraphs := []string{"recipients", "recipients-list"}
		if a.serverType == "exchange" || a.serverType == "" {
			paragraphs[1] = "recipients-exchange"
		}
		a.addSection("recipients", paragraphs, a.selectSnippets(recipientSnippets, "postfix", "exim", "exchange", "microsoft365", "qmail", "plesk", "kopano"))
	}
	a.addSection("refuse", []string{"refuse", "refuse-virus"}, nil)
	a.writeMX("mx", domains)
	if !slices.ContainsFunc(shown, func(d directory.Domain) bool { return d.BackupMX }) { // a primary MX must stay reachable
		a.addSection("restrict-port25", append(preamble, "restrict-port25", "restrict-port25-later"), a.selectSnippets(a.sources, "nftables", "cisco", topology.PostfixLockdown, topology.Microsoft365Lockdown))
		nameParagraphs := []string{"names"}
		if guessableHosts != "" {
			nameParagraphs = append(nameParagraphs, "names-found")
		}
		a.addSection("names", nameParagraphs, nil)
	}
	if acct.Filtered {
		a.addSection("headers", []string{"headers", "headers-summary"}, a.selectSnippets(junkFolderSnippets, "exchange", "microsoft365", "kopano", "sieve"))
	}
	if clientSetup := a.clientSetupParagraphs(); len(clientSetup) > 0 && len(shown) < len(domains) { // some domains deliver to the mailbox
		a.addSection("mailbox", clientSetup, nil)
		a.writeAutoconfig(domains)
	}
}

// writeMailboxOnly adds the sections for a customer who needs no mail server.
func (a *adviceBuilder) writeMailboxOnly(domains []directory.Domain) {
	a.out.Text, a.out.Missing = a.text("intro-mailbox"), nil
	a.addSection("mailbox", slices.Concat([]string{"mailbox"}, a.clientSetupParagraphs(), a.sizeParagraphs("size-mailbox")), nil)
	a.writeMX("mx-mailbox", domains)
	a.writeAutoconfig(domains)
}

// writeMX adds the sections about MX records. paragraph introduces those for which the provider is the primary MX.
func (a *adviceBuilder) writeMX(paragraph string, domains []directory.Domain) {
	if len(a.mxHosts) == 0 {
		return
	}
	if primary := slices.DeleteFunc(slices.Clone(domains), func(d directory.Domain) bool { return d.BackupMX }); len(primary) > 0 {
		a.addSection("mx", []string{paragraph, "mx-before"}, []wire.Snippet{mxSnippet(primary, a.mxHosts)})
	}
	if backup := slices.DeleteFunc(slices.Clone(domains), func(d directory.Domain) bool { return !d.BackupMX }); len(backup) > 0 {
		a.addSection("mx-backup", []string{"mx-backup"}, []wire.Snippet{mxSnippet(backup, a.mxHosts)})
	}
}

// formatSources formats the source IPs for the customer, as in "192.0.2.1, 192.0.2.9 (from 15 January 2027)".
func (a *adviceBuilder) formatSources(addrs []netip.Addr, upcoming []topology.UpcomingSource) string {
	var parts []string
	for _, addr := range addrs {
		parts = append(parts, addr.String())
	}
	for _, source := range upcoming {
		text, _ := a.catalog.Translate("address-upcoming", "address", source.Addr.String(), "day", i18n.FormatDate(a.out.Locale, source.From.Std()))
		parts = append(parts, text)
	}
	return strings.Join(parts, ", ")
}

func (a *adviceBuilder) text(name string) string { return a.replacer.Replace(a.catalog[name]) }

func (a *adviceBuilder) addSection(title string, paragraphs []string, snippets []wire.Snippet) {
	snippets = a.neededSnippets(title, snippets)
	if a.out.Locale == string(directory.LocaleNL) {
		snippets = withDutchComments(snippets)
	}
	n := wire.SetupSection{Title: a.text(title + "-title"), Snippets: snippets}
	for _, p := range paragraphs {
		n.Text = append(n.Text, a.text(p))
	}
	a.out.Sections = append(a.out.Sections, n)
}

// selectSnippets returns the snippets for the given kinds in that order, except that the one for the customer's
// server software comes first.
func (a *adviceBuilder) selectSnippets(snippets []wire.Snippet, kinds ...string) []wire.Snippet {
	if i := slices.Index(kinds, a.serverType); i > 0 {
		kinds = slices.Concat(kinds[i:i+1], kinds[:i], kinds[i+1:])
	}
	var out []wire.Snippet
	for _, kind := range kinds {
		if i := slices.IndexFunc(snippets, func(s wire.Snippet) bool { return s.For == kind }); i >= 0 {
			out = append(out, snippets[i])
		}
	}
	return out
}

// recipientSnippets configure a server to reject unknown recipients.
var recipientSnippets = []wire.Snippet{
	{For: "postfix", Text: "# /etc/postfix/main.cf: this is the default; do not leave it empty\nlocal_recipient_maps = proxy:unix:passwd.byname $alias_maps\n" +
		"# if Postfix relays to another server, verify recipients there\nsmtpd_recipient_restrictions = permit_mynetworks, permit_sasl_authenticated, reject_unauth_destination, reject_unverified_recipient, " + topology.PostfixClientAccess + "\nunverified_recipient_reject_code = 550\n"},
	{For: "exim", Text: "# in the acl_smtp_rcpt ACL\nrequire verify = recipient\n"},
	{For: "exchange", Text: "# Exchange Management Shell, from the Scripts folder\n./Install-AntispamAgents.ps1\nSet-RecipientFilterConfig -Enabled $true -RecipientValidationEnabled $true\n" +
		"Get-AcceptedDomain | Set-AcceptedDomain -AddressBookEnabled $true\nRestart-Service MSExchangeTransport\n" +
		"# export the recipient list to send to us\nGet-Recipient -ResultSize Unlimited | Select-Object DisplayName,@{n=\"EmailAddresses\";e={$_.EmailAddresses -join \";\"}} | Export-Csv -NoTypeInformation addresses.csv\n"},
	{For: "microsoft365", Text: "# Exchange Online PowerShell: an authoritative domain rejects unknown recipients\nGet-AcceptedDomain | Set-AcceptedDomain -DomainType Authoritative\n"},
	{For: "qmail", Text: "# Unpatched qmail accepts every address. Install a recipient check such as chkuser,\n# or send us a list of your addresses.\n"},
	{For: "plesk", Text: "# In the mail settings of each domain, set mail for non-existent users to Reject.\n"},
	{For: "kopano", Text: "# /etc/postfix/main.cf: virtual_mailbox_maps must list your users, for example from LDAP.\n# Remove catch-all entries (@domain) from it and from virtual_alias_maps.\nsmtpd_reject_unlisted_recipient = yes\n"},
}

// junkFolderSnippets configure a server to move mail tagged as spam to the Junk folder.
var junkFolderSnippets = []wire.Snippet{
	{For: "exchange", Text: "# Exchange Management Shell: move spam to the Junk folder\nNew-TransportRule -Name \"Marked by provider\" -HeaderContainsMessageHeader X-Spam-Flag -HeaderContainsWords YES -SetSCL 6\n"},
	{For: "microsoft365", Text: "# Exchange Online PowerShell: move spam to the Junk folder\nNew-TransportRule -Name \"Marked by provider\" -HeaderContainsMessageHeader X-Spam-Flag -HeaderContainsWords YES -SetSCL 6\n"},
	{For: "kopano", Text: "# /etc/kopano/dagent.cfg or /etc/zarafa/dagent.cfg: move spam to the Junk folder\nspam_header_name = X-Spam-Flag\nspam_header_value = YES\n"},
	{For: "sieve", Text: "# Sieve, for Dovecot and Cyrus\nrequire \"fileinto\";\nif header :is \"X-Spam-Flag\" \"YES\" { fileinto \"Junk\"; }\n"},
}

// detectServerType identifies the server software from an SMTP banner. It returns a value of
// wire.SetupGuide.Server, or "" if the software is unknown.
func detectServerType(banner string) string {
	banner = strings.ToLower(banner)
	signatures := [][2]string{
		{".outlook.com", "microsoft365"}, {"microsoft esmtp", "exchange"}, {"stalwart esmtp", "stalwart"},
		{"postfix", "postfix"}, {"exim", "exim"}, {"qmail", "qmail"},
	}
	for _, signature := range signatures {
		if strings.Contains(banner, signature[0]) {
			return signature[1]
		}
	}
	return ""
}

// findGuessableHosts looks up the hostnames that spammers commonly try, mail.DOMAIN and mx.DOMAIN. It lists the
// existing ones in the form "mail.jansen.example = 192.0.2.10".
func (h *AdviceHandler) findGuessableHosts(ctx context.Context, domains []directory.Domain) string {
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
