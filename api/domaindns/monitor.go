package domaindns

import (
	"cmp"
	"context"
	"iter"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/account/dnsrecords"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// Monitor periodically checks the DNS records of customer domains.
type Monitor interface {
	// DisabledReason returns why monitoring is off, or "" if it is on.
	DisabledReason() string
	// ResolverProblem describes a resolver problem that currently prevents all checks, or returns "" if there is
	// none.
	ResolverProblem(context.Context) string
	// CheckDomain checks a domain's DNS records immediately. It returns mail.Unavailable during a resolver problem.
	CheckDomain(context.Context, *directory.Account, *directory.Domain) (findings.Findings, error)
	// CheckDMARC looks up a domain's DMARC record. It returns mail.Unavailable during a resolver problem.
	CheckDMARC(context.Context, mail.Domain) (dnsrecords.DMARC, error)
	NoticeSettings() findings.Settings
	Findings() findings.Reader
	Decide(context.Context, findings.Decide) error
	// RemoveDomain removes a domain from the directory and arranges for its owner to be notified.
	RemoveDomain(context.Context, directory.RemoveDomain) error
}

// MonitorHandler serves the results of periodic DNS monitoring.
type MonitorHandler struct {
	Node         Node
	DNS          Monitor // may be nil
	ProbeTimeout func() time.Duration

	Streams *endpoint.Streamer
	Checks  *CheckHandler
}

// Register adds the handler's endpoints to the API.
func (h *MonitorHandler) Register(a huma.API) {
	g := endpoint.NewGroup(a, "domains")
	g.WithReadScope().Handle("GET", "/dns", "get-dns-status", "Get the DNS monitoring status, including whether notifications are on hold", h.dnsStatus)
	g.ForAccount(endpoint.ByCaller).WithReadScope().Handle("GET", "/dns/domains", "list-dns",
		"List domains with incorrect or unknown DNS, as JSON lines of DNSDomain; the cursor is LOGIN/DOMAIN", h.listDNS)
	g.Handle("POST", "/dns/actions", "act-on-dns", "Send or skip pending DNS notifications, or recheck all domains", h.actOnDNS)
	g.ForAccount(endpoint.ByDomain).WithReadScope().Handle("GET", "/domains/{domain}/dns", "get-dns",
		"Get a domain's monitored DNS records: actual values, expected values and notifications sent", h.getDNS)
}

// DisabledReason returns why DNS monitoring is off, or "" if it is on. The monitor may be nil.
func DisabledReason(monitor Monitor) string {
	if monitor == nil {
		return "not available on this server"
	}
	return monitor.DisabledReason()
}

func (h *MonitorHandler) dnsStatus(ctx context.Context, _ *struct{}) (*endpoint.Response[wire.DNSStatus], error) {
	if reason := DisabledReason(h.DNS); reason != "" {
		return endpoint.Respond(wire.DNSStatus{Off: reason}), nil
	}
	summary, err := h.DNS.Findings().Summary(h.Node.Now(), h.DNS.NoticeSettings(), 0)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, h.ProbeTimeout())
	defer cancel()
	scan, count := summary.Scan, func(state findings.State) int64 { return int64(summary.States[state]) }
	return endpoint.Respond(wire.DNSStatus{Trouble: h.DNS.ResolverProblem(ctx),
		Domains: int64(scan.Domains), Looked: int64(scan.Checked), Began: scan.Started.Std(), Done: scan.Done, Ended: scan.LastCompleted.Std(),
		Wrong: count(findings.StateFaulty), Doubted: count(findings.StateUnconfirmed), Unknown: count(findings.StateUnknown), Removed: count(findings.StateRemoved),
		Waiting: int64(summary.Pending), Leaving: int64(summary.Released), Sent: int64(summary.Sent), Most: int64(summary.DailyLimit), Held: summary.IsHeld()}), nil
}

func (h *MonitorHandler) listDNS(ctx context.Context, in *struct {
	endpoint.Page
	Account string `query:"account" doc:"filter by account"`
	State   string `query:"state" enum:"wrong,doubted,unknown,removed" doc:"filter by state; doubted means unconfirmed"`
}) (_ *huma.StreamResponse, err error) {
	var login mail.Login
	c := endpoint.CallerOf(ctx)
	if account := cmp.Or(in.Account, string(c.Account)); account != "" {
		if login, err = endpoint.ParseLogin(account); err != nil {
			return nil, err
		}
		if !c.CanSee(login) {
			return nil, c.NotFoundError()
		}
		if _, err := endpoint.LookupAccount(h.Node.Directory(), login); err != nil {
			return nil, err
		}
	}
	if DisabledReason(h.DNS) != "" { // results stored before monitoring was disabled are out of date
		return h.Streams.Stream(func(func(any) error) error { return nil }), nil
	}
	rd := h.DNS.Findings()
	summary, err := rd.BaseSummary(h.Node.Now(), h.DNS.NoticeSettings())
	if err != nil {
		return nil, err
	}
	afterLogin, afterDomain, _ := strings.Cut(in.After, "/")
	seq := func(errp *error) iter.Seq[findings.DomainStatus] {
		return filterByState(in.State, endpoint.Paginate(endpoint.PageSize, func(after *findings.DomainStatus, err *error) iter.Seq[findings.DomainStatus] {
			if after == nil {
				return rd.Statuses(login, findings.Key{Login: mail.Login(afterLogin), Domain: mail.Domain(afterDomain)}, err)
			}
			return rd.Statuses(login, after.Key(), err)
		}, errp))
	}
	return endpoint.List(h.Streams, seq, in.Limit, func(status findings.DomainStatus) any { return statusToWire(summary, &status) }), nil
}

// filterByState yields the statuses whose state is want. If want is empty, it yields all that are not StateOK.
func filterByState(want string, statuses iter.Seq[findings.DomainStatus]) iter.Seq[findings.DomainStatus] {
	return func(yield func(findings.DomainStatus) bool) {
		for status := range statuses {
			state, _ := status.State()
			if (string(state) == want || want == "" && state != findings.StateOK) && !yield(status) {
				return
			}
		}
	}
}

func (h *MonitorHandler) getDNS(ctx context.Context, in *struct {
	endpoint.DomainPath
	DNS bool `query:"dns" default:"true" doc:"look up the current DNS records"`
}) (*endpoint.Response[wire.DNSDomain], error) {
	d, err := endpoint.LookupDomain(h.Node.Directory(), in.Domain)
	if err != nil {
		return nil, err
	}
	acct, err := endpoint.LookupAccount(h.Node.Directory(), d.Login)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, h.ProbeTimeout())
	defer cancel()
	var dmarc *wire.DMARCCheck
	var wg sync.WaitGroup
	if in.DNS { // concurrently, so that a slow DMARC lookup takes no time from the monitored records
		wg.Go(func() { dmarc = new(h.Checks.CheckDMARC(ctx, d.Name)) })
	}
	out, err := h.monitoredRecords(ctx, acct, d, in.DNS)
	wg.Wait()
	if err != nil {
		return nil, err
	}
	out.DMARC = dmarc
	return endpoint.Respond(out), nil
}

// monitoredRecords returns the stored monitoring state of a domain, and if live is set also its current records.
func (h *MonitorHandler) monitoredRecords(ctx context.Context, acct *directory.Account, d *directory.Domain, live bool) (wire.DNSDomain, error) {
	if DisabledReason(h.DNS) != "" || acct.Inactive != "" {
		return wire.DNSDomain{Domain: d.Name, Login: d.Login, State: "unwatched", Faults: []wire.DNSRecord{}}, nil
	}
	rd := h.DNS.Findings()
	summary, err := rd.BaseSummary(h.Node.Now(), h.DNS.NoticeSettings())
	if err != nil {
		return wire.DNSDomain{}, err
	}
	status, err := rd.Status(findings.Key{Login: d.Login, Domain: d.Name})
	if err != nil {
		return wire.DNSDomain{}, err
	}
	status.Removed = 0 // the domain exists, so it was added again after any removal
	out := statusToWire(summary, &status)
	if live {
		current, err := h.DNS.CheckDomain(ctx, acct, d)
		if err != nil && mail.KindOf(err) != mail.Unavailable {
			return wire.DNSDomain{}, err
		}
		out.Live = findingsToWire(current)
	}
	return out, nil
}

func (h *MonitorHandler) actOnDNS(ctx context.Context, in *struct{ Body wire.DNSAction }) (*struct{}, error) {
	if reason := DisabledReason(h.DNS); reason != "" {
		return nil, mail.Fail(mail.Conflict, "DNS monitoring is off: "+reason)
	}
	return nil, h.DNS.Decide(ctx, findings.Decide{Action: findings.Action(in.Body.Action), By: endpoint.CallerOf(ctx).Name, Reason: in.Body.Reason})
}

func statusToWire(summary *findings.Summary, status *findings.DomainStatus) wire.DNSDomain {
	state, since := status.State()
	faults := status.Faults
	if state == findings.StateUnconfirmed {
		faults = status.Unconfirmed
	}
	out := wire.DNSDomain{Domain: status.Domain, Login: status.Login, State: string(state), Since: since.Std(), Faults: findingsToWire(slices.Concat(faults, status.Unknown)), News: string(summary.Disposition(status))}
	if len(status.Notified) > 0 {
		out.Told, out.Reminded = status.NotifiedAt.Std(), status.Reminded
	}
	return out
}

func findingsToWire(all findings.Findings) []wire.DNSRecord {
	out := []wire.DNSRecord{}
	for _, f := range all {
		state := findings.StateOK
		if f.Verdict.IsFault() {
			state = findings.StateFaulty
		} else if f.Verdict.IsUnknown() {
			state = findings.StateUnknown
		}
		out = append(out, wire.DNSRecord{Topic: string(f.Kind), Name: f.Name, State: string(state), Verdict: string(f.Verdict), Why: verdictTexts[f.Verdict],
			Found: append([]string{}, f.Found...), Wanted: append([]string{}, f.Expected...)})
	}
	return out
}

// verdictTexts explains each verdict to staff. Notifications and the customer portal have their own texts.
var verdictTexts = map[findings.Verdict]string{
	findings.NoAnswer:        "the DNS lookup was inconclusive",
	findings.Inconsistent:    "the resolvers disagree",
	findings.NXDomain:        "the domain does not exist in DNS",
	findings.NoMX:            "there is no MX record",
	findings.NullMX:          "the domain has a null MX record and accepts no mail",
	findings.MXElsewhere:     "the MX records point to other servers",
	findings.MXMissingDot:    "an MX hostname has no trailing dot, so the domain was appended to it",
	findings.MXIsAddress:     "an MX record contains an IP address instead of a hostname",
	findings.MXCompeting:     "another server's MX preference value is equal to or lower than ours",
	findings.MXAlias:         "the MX records point to our servers under other hostnames",
	findings.MXIncomplete:    "one of our MX hosts is missing",
	findings.HostBypass:      "a hostname that spammers commonly try bypasses the filter",
	findings.NoSPF:           "there is no SPF record",
	findings.InvalidSPF:      "the SPF record is invalid",
	findings.SPFUnauthorized: "the SPF record does not authorize our servers",
	findings.NoDKIMKey:       "the record for the active DKIM key is missing",
	findings.WrongDKIMKey:    "the record does not match the active DKIM key",
}
