package filter

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/probe"
	"bsmtpd/filter/votes"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool/history"
)

// emptyNetwork is a DNS without records and a network without servers.
type emptyNetwork struct{ t *testing.T }

func (emptyNetwork) MX(_ context.Context, name string) ([]*net.MX, bool, error) {
	return nil, false, nxdomain(name)
}
func (emptyNetwork) Addrs(_ context.Context, name string) ([]netip.Addr, bool, error) {
	return nil, false, nxdomain(name)
}
func (emptyNetwork) TXT(_ context.Context, name string) ([]string, error) { return nil, nxdomain(name) }
func (emptyNetwork) PTR(_ context.Context, a netip.Addr) ([]string, error) {
	return nil, nxdomain(a.String())
}
func (emptyNetwork) Listen(string, string) (net.Listener, error) { return nil, errors.ErrUnsupported }
func (emptyNetwork) ListenPacket(string, string) (net.PacketConn, error) {
	return nil, errors.ErrUnsupported
}
func (n emptyNetwork) Dial(context.Context, string, netip.Addr, string) (net.Conn, error) {
	n.t.Error("unexpected callout")
	return nil, errors.ErrUnsupported
}

func nxdomain(name string) error {
	return &net.DNSError{Err: "no such host", Name: name, IsNotFound: true}
}

// newFilter returns a Filter with the accounts jansen (filtered) and bakker (unfiltered).
func (c *fakeCluster) newFilter(proposer command.Proposer) *Filter {
	c.t.Helper()
	err := c.apply(func(tx kv.Tx) error {
		for _, login := range []mail.Login{"jansen", "bakker"} {
			_, err := directory.PutAccounts{By: "test", Items: []directory.PutAccount{{IfVersion: directory.AnyVersion,
				Account: directory.Account{Login: login, Filtered: login == "jansen"}}}}.Apply(tx, now())
			if err == nil {
				_, err = directory.PutDomains{By: "test", Items: []directory.PutDomain{{IfVersion: directory.AnyVersion,
					Domain: directory.Domain{Name: mail.Domain(login) + ".example", Login: login}}}}.Apply(tx, now())
			}
			if err != nil {
				return err
			}
		}
		_, err := policy.PutKey{Secret: make([]byte, policy.MinSecretBytes)}.Apply(tx, now())
		return err
	})
	if err != nil {
		c.t.Fatal(err)
	}
	empty := emptyNetwork{c.t}
	f, err := New(Config{DNSBLThreshold: 2, MessageRate: 1, QuarantineRetention: 1e15, QuarantineShare: 25, DigestAt: "07:00", TrustedNetworks: []string{"10.0.0.0/8"},
		Probe: probe.Config{Callouts: probe.CalloutConfig{Wait: time.Second, PerMinute: 1}}}, Deps{
		Host:     host.Host{Net: empty, DNS: empty, Rand: func(string) *rand.Rand { return rand.New(rand.NewPCG(1, 2)) }},
		Hostname: "mx1.provider.example", Node: "mx1", Directory: directory.Reader{R: c.db}, Limits: func() directory.Limits { return directory.Limits{Quota: 1e9, QuotaFiltered: 1e9} },
		Votes: votes.Reader{R: c.db}, Users: users.Reader{R: c.db},
		Policy: policy.Reader{R: c.db}, Lists: lists.Reader{R: c.db}, Learned: learned.Reader{R: c.db}, History: history.Reader{R: c.db}, Proposer: proposer, Version: func() uint64 { return 1 }, Now: now,
		Self: &smtpclient.Identity{}, Sources: func() *smtpclient.Sources { return nil }, Log: slog.New(slog.DiscardHandler), Metrics: metric.New()})
	if err != nil {
		c.t.Fatal(err)
	}
	return f
}

// trainingSpy records the proposed training samples.
type trainingSpy struct {
	*fakeCluster
	samples []learned.Sample
}

// ProposeCommand implements command.Proposer.
func (s *trainingSpy) ProposeCommand(ctx context.Context, req command.Request) (any, error) {
	switch cmd := req.Command().(type) {
	case learned.Learn:
		return nil, s.Learn(ctx, cmd)
	}
	return s.fakeCluster.ProposeCommand(ctx, req)
}

func (s *trainingSpy) Learn(ctx context.Context, sc learned.Learn) error {
	s.samples = append(s.samples, sc.Samples...)
	return s.fakeCluster.Learn(ctx, sc)
}

func messageOf(s string) policy.Message {
	return policy.Message{Open: func() io.Reader { return strings.NewReader(s) }, Size: int64(len(s))}
}

const savedMessage = "Received: from mx1.provider.example ([203.0.113.1]) by exchange.jansen.example; Mon, 5 Jan 2026 08:00:02 +0100\r\n" +
	policy.SummaryHeader + ": verdict=accept; score=1.0\r\n" +
	"Received: from pc ([IPv6:2001:db8::7])\r\n\tby mx2.provider.example with ESMTP\r\n\tfor <info@jansen.example>;\r\n\tMon, 5 Jan 2026 08:00:01 +0100\r\n" +
	"Received: from inside ([10.0.0.7]) by pc; Mon, 5 Jan 2026 08:00:00 +0100\r\n" +
	"Return-Path: <bounces@shop.example>\r\nFrom: Anna <anna@jansen.example>\r\nTo: info@jansen.example\r\nSubject: your order\r\nMessage-ID: <1@shop.example>\r\nDate: Mon, 5 Jan 2026 08:00:00 +0100\r\n\r\nThe order of Tuesday is on its way.\r\n"

func TestDryRunRunsAllStagesWithoutSideEffects(t *testing.T) {
	c := newFakeCluster(t)
	defer c.db.Close()
	err := c.apply(func(tx kv.Tx) error {
		_, err := lists.Put{Items: []lists.Item{{Entry: lists.Entry{Pattern: "shop.example", Allow: true}}}, By: "piet"}.Apply(tx, now(), func(mail.Login, mail.Domain) error { return nil })
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	f := c.newFilter(c)
	run := func(q policy.DryRunRequest, text string) policy.DryRunResult {
		t.Helper()
		got, err := f.DryRun(t.Context(), q, messageOf(text))
		if err != nil {
			t.Fatal(err)
		}
		return got
	}
	var got policy.DryRunResult
	for range 3 { // dry runs do not count toward the limit of one message per minute
		got = run(policy.DryRunRequest{}, savedMessage)
	}
	if got.Client.Addr.Addr() != netip.MustParseAddr("2001:db8::7") || got.Client.Helo != "pc" || got.Client.From != "bounces@shop.example" || got.To != "info@jansen.example" || len(got.FromHeader) != 4 {
		t.Errorf("taken from the header: %+v", got)
	}
	var names []string
	for _, s := range got.Steps {
		names = append(names, s.Name)
	}
	if want := stageNames(); !slices.Equal(names, want) {
		t.Errorf("the stages were %v, want %v", names, want)
	}
	if r := got.FirstRejection(); r == nil || r.Code != 452 || got.Verdict != policy.Tag || !strings.Contains(got.Reason, "claims to be from jansen.example") || !strings.Contains(got.PrependHeaders, policy.SpamFlag) {
		t.Errorf("refused with %v; %+v", r, got.Outcome)
	}
	if n := f.recorder.pending.size(); n != 0 || len(c.applied) != 0 || len(f.recorder.pending.counters) != 0 {
		t.Errorf("the dry run left %d pending records and applied %d commands", n, len(c.applied))
	}

	null := mail.Null
	if got := run(policy.DryRunRequest{From: &null, Client: netip.MustParseAddr("192.0.2.7"), To: "x@jansen.example"}, savedMessage); got.FirstRejection() != nil || !got.Client.From.IsNull() || got.Client.Helo != "" || len(got.FromHeader) != 0 {
		t.Errorf("a notification: %v, %+v", got.FirstRejection(), got)
	}
	// The result explains that an allow entry needs an authenticated sender, so that it does not appear to be
	// overlooked.
	steps := run(policy.DryRunRequest{}, savedMessage).Steps
	if found := steps[len(steps)-1].Findings; len(found) != 1 || !strings.HasSuffix(found[0].Note, "ignored without an SPF or DKIM pass: allow entry for shop.example, added by piet") {
		t.Errorf("lists say %+v", found)
	}
	if got := run(policy.DryRunRequest{To: "x@bakker.example"}, savedMessage); got.Filtered || got.Login != "bakker" || len(got.Steps) != 4 {
		t.Errorf("a customer without the filter: %+v", got)
	}
	if _, err := f.DryRun(t.Context(), policy.DryRunRequest{To: "x@else.example"}, messageOf(savedMessage)); mail.KindOf(err) != mail.NotFound {
		t.Errorf("external recipient: %v", err)
	}
	if _, err := f.DryRun(t.Context(), policy.DryRunRequest{}, messageOf("To: x@else.example\r\n\r\n")); mail.KindOf(err) != mail.Invalid {
		t.Errorf("no local recipient in the headers: %v", err)
	}
}

// TestStagesAreDocumented keeps the table in doc/howto/filter.md in the order of chain.go.
func TestStagesAreDocumented(t *testing.T) {
	text, err := os.ReadFile("../doc/howto/filter.md")
	if err != nil {
		t.Fatal(err)
	}
	var documented []string
	for _, row := range regexp.MustCompile("(?m)^\\| `([a-z]+)` \\| `[a-z-]+` \\|").FindAllStringSubmatch(string(text), -1) {
		documented = append(documented, row[1])
	}
	if want := stageNames(); !slices.Equal(documented, want) {
		t.Errorf("doc/howto/filter.md lists the stages %v, want %v", documented, want)
	}
}

func stageNames() (names []string) {
	for _, s := range mailChecks {
		names = append(names, s.name)
	}
	for _, s := range rcptChecks {
		names = append(names, s.name)
	}
	for _, s := range dataStages {
		names = append(names, s.name)
	}
	return names
}

func TestParseReceived(t *testing.T) {
	for value, want := range map[string]string{
		"from mail.example.net (mail.example.net [192.0.2.7]) (using TLSv1.3) by mx.example.org (Postfix) with ESMTPS id 1; Mon": "192.0.2.7 mail.example.net mx.example.org",
		"from [192.0.2.7] (helo=pc) by mx.example.org with esmtp (Exim 4.96) id 1":                                               "192.0.2.7 pc mx.example.org",
		"from mail.example.net (192.0.2.7) by ex1.example.org\r\n\t(2001:db8::1) with Microsoft SMTP Server; Mon":                "192.0.2.7 mail.example.net ex1.example.org",
		"by mx.example.org with SMTP id 7; Mon": "invalid IP  ",
		"nonsense":                              "invalid IP  ",
	} {
		client, helo, by := parseReceived(value)
		if got := client.String() + " " + helo + " " + by; got != want {
			t.Errorf("%q: %q, want %q", value, got, want)
		}
	}
}

func TestTrainingAffectsNextScore(t *testing.T) {
	c := newFakeCluster(t)
	defer c.db.Close()
	spy := &trainingSpy{fakeCluster: c}
	f := c.newFilter(spy)
	score := func() float64 {
		got, err := f.DryRun(t.Context(), policy.DryRunRequest{From: new(mail.Address)}, messageOf(savedMessage))
		if err != nil {
			t.Fatal(err)
		}
		return got.Score
	}
	before := score()
	sample := policy.TrainRequest{Login: "jansen", Spam: true, By: "piet", Message: "a file"}
	if err := f.Train(t.Context(), sample, messageOf(savedMessage)); err != nil {
		t.Fatal(err)
	}
	if after := score(); after < before+2 {
		t.Errorf("its score was %.1f, and is %.1f though it was called spam", before, after)
	}
	sample.Undo = true
	if err := f.Train(t.Context(), sample, messageOf(savedMessage)); err != nil {
		t.Fatal(err)
	}
	if after := score(); after != before {
		t.Errorf("its score was %.1f, and is %.1f though all was taken back", before, after)
	}
	if recorded := spy.samples[1]; recorded.By != "piet" || recorded.Description != "not spam: a file" {
		t.Errorf("the audit gets %q by %q", recorded.Description, recorded.By)
	}
	if err := f.Train(t.Context(), sample, messageOf("From: a@b.example\r\n\r\n")); mail.KindOf(err) != mail.Invalid {
		t.Errorf("an empty message: %v", err)
	}
}

// The customer who asks about a message may be one of many recipients, or appear in no header.
func TestDryRunForDomain(t *testing.T) {
	c := newFakeCluster(t)
	defer c.db.Close()
	f := c.newFilter(c)
	const to = "From: a@else.example\r\nTo: x@bakker.example, info@jansen.example\r\n"
	for _, q := range []struct {
		header string
		domain mail.Domain
		want   mail.Address
	}{{to, "jansen.example", "info@jansen.example"}, {"From: a@else.example\r\n", "jansen.example", "postmaster@jansen.example"}, {to, "bakker.example", "x@bakker.example"}} {
		got, err := f.DryRun(t.Context(), policy.DryRunRequest{Domain: q.domain}, messageOf(q.header+"\r\nHello\r\n"))
		if err != nil || got.To != q.want {
			t.Errorf("%s: tried for %q, %v; want %s", q.domain, got.To, err, q.want)
		}
	}
	if _, err := f.DryRun(t.Context(), policy.DryRunRequest{Domain: "else.example"}, messageOf(to+"\r\nHello\r\n")); mail.KindOf(err) != mail.NotFound || err.Error() != "else.example is not a customer domain" {
		t.Errorf("unknown domain: %v", err)
	}

	// A step's memory includes that used by worker processes.
	dr := &dryRun{}
	sc := &messageScan{rcptFindings: make([][]policy.Finding, 1)}
	dr.wrapStage(sc, "files", func() { sc.view.Texts = nil; dr.workerMemory = 5 << 20 })()
	if s := dr.steps[0]; s.Memory < 5<<20 {
		t.Errorf("%+v", s)
	}
}
