package transfer

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/events"
	"bsmtpd/account/move"
	"bsmtpd/account/port25"
	"bsmtpd/account/relay"
	"bsmtpd/cluster"
	"bsmtpd/cluster/machine"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/rulebook"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/quota"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
	"bsmtpd/spool/history"
)

const (
	login           = mail.Login("jansen")
	neighbor        = mail.Login("jansen2") // its keys are next to those of login
	accountQueue    = spool.QueueName("account/jansen")
	mailboxQueue    = spool.QueueName("mailbox/jansen")
	quarantineQueue = spool.QueueName("quarantine/jansen")
	reader          = users.Principal("reader/info@jansen.example")
)

// fixture is a cluster of one node, on a disk in memory.
type fixture struct {
	testing.TB
	node    *cluster.Node
	cluster Cluster // node, unless uploadAll has given it an object store
	src     Source
	dst     Destination
}

func newFixture(t testing.TB) *fixture {
	var seed atomic.Uint64
	base := rand.Uint64()
	h := host.Host{FS: host.MemFS(vfs.NewMem()), Rand: func(string) *rand.Rand { return rand.New(rand.NewPCG(base, seed.Add(1))) }}
	node, err := cluster.Open(h, cluster.Options{Dir: "/data", Node: "n1", SegmentBytes: 4 << 20, ProviderDomains: []mail.Domain{"isp.example"},
		CacheBytes: 1 << 20,
		Settings:   machine.DefaultSettings(), Registry: metric.New(), Log: slog.New(slog.DiscardHandler)})
	f := &fixture{TB: t, node: node, cluster: node, src: Source{node}, dst: Destination{node}}
	f.must(err)
	t.Cleanup(func() { node.Close() })
	f.must(node.WaitReady(t.Context()))
	f.putAccount(directory.Account{Login: neighbor})
	f.receive("for the neighbor", target(spool.MailboxQueue(neighbor), "jansen2@isp.example"))
	return f
}

// newPair returns a source with an account that uses every feature, and a destination.
func newPair(t *testing.T) (a, b *fixture) {
	t.Parallel()
	a, b = newFixture(t), newFixture(t)
	a.configure()
	a.fill()
	return a, b
}

func (f *fixture) must(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

func (f *fixture) wantError(err error, kind mail.Kind, text string) {
	f.Helper()
	if err == nil || mail.KindOf(err) != kind || !strings.Contains(err.Error(), text) {
		f.Fatalf("error %v of kind %v, want %q of kind %v", err, mail.KindOf(err), text, kind)
	}
}

func propose[R any](f *fixture, c command.WithResult[R]) R {
	f.Helper()
	result, err := command.Propose(f.Context(), f.node, c)
	f.must(err)
	return result
}

func (f *fixture) do(c command.WithoutResult) {
	f.Helper()
	f.must(command.Do(f.Context(), f.node, c))
}

// ok discards the result of a call that must succeed.
func (f *fixture) ok(_ any, err error) {
	f.Helper()
	f.must(err)
}

func (f *fixture) putAccount(a directory.Account) {
	f.Helper()
	f.must(propose(f, directory.PutAccounts{By: "test", Items: []directory.PutAccount{{Account: a, IfVersion: directory.AnyVersion}}})[0].Err())
}

func (f *fixture) putDomain(name mail.Domain, owner mail.Login) {
	f.Helper()
	f.must(propose(f, directory.PutDomains{By: "test", Items: []directory.PutDomain{{Domain: directory.Domain{Name: name, Login: owner}, IfVersion: directory.AnyVersion}}})[0].Err())
}

func (f *fixture) account() *directory.Account {
	a, err := f.node.Directory().Account(login)
	f.must(err)
	return a
}

func (f *fixture) configure() {
	address := netip.MustParseAddr("192.0.2.7")
	f.putAccount(directory.Account{Login: login, Aliases: []string{"jan"}, Addresses: []netip.Addr{address}, Access: directory.AccessADSL,
		RelayNetworks: []netip.Prefix{netip.MustParsePrefix("198.51.100.0/24")}, RADIUSNames: []string{"line1"},
		FallbackRoute: nexthop.Route{Host: "backup.example", User: "me", Password: "secret"}})
	created := f.account().Created
	f.putDomain("jansen.example", login)
	f.putDomain("removed.example", login)
	propose(f, policy.Put{Scope: policy.Scope{Login: login, Domain: "removed.example"}, Set: policy.Settings{"spam": "reject"}})
	f.do(directory.RemoveDomain{Name: "removed.example", By: "test"})
	for _, name := range []string{"exchange", "203.0.113.9"} {
		f.do(relay.PutServer{Login: login, Name: name, MaxServers: 10, By: "test"})
	}
	propose(f, credentials.Put{By: "test", Items: []credentials.Item{{Login: login, Hash: "$6$hash"}, {Login: login, ATRNSecret: "0123456789abcdef"}}})
	for _, p := range []users.Principal{users.AccountPrincipal(login), reader, "reader/jan@isp.example", users.AccountPrincipal(neighbor)} {
		if p.Account() == neighbor {
			other, _ := f.node.Directory().Account(neighbor)
			created = other.Created
		}
		f.do(users.PutTOTP{Principal: p, Secret: "ABCDEFGHIJKLMNOP", OwnerCreated: created, By: "test"})
		f.do(users.PutPasskey{Principal: p, OwnerCreated: created, ID: []byte(p), PublicKey: []byte("key"), Name: "phone", By: "test"})
	}
	f.do(users.Put{Name: "reseller", Role: users.Partner, By: "test"})
	f.do(users.AssignPartner{Login: login, Partner: "reseller", By: "test"})
	propose(f, relay.PutDKIM{Login: login, Domain: "jansen.example", RSA: make([]byte, 1200), By: "test"})
	f.do(relay.PutForward{Login: login, From: "boss@jansen.example", To: []mail.Address{"boss@example.org"}, MaxForwards: 10, By: "test"})
	propose(f, policy.Put{Scope: policy.Scope{Login: login}, Set: policy.Settings{"spam": "reject"}})
	propose(f, policy.Put{Scope: policy.Scope{Login: login, Domain: "jansen.example"}, Set: policy.Settings{policy.KeyRecipients: policy.Listed}})
	propose(f, learned.ChangeRecipients{Domain: "jansen.example", Add: []string{"info", "sales"}})
	propose(f, lists.Put{Items: []lists.Item{{Entry: lists.Entry{Account: login, Pattern: "spam.example", Until: f.node.Now().Add(time.Hour)}}}})
	f.do(spool.SetLifetimes{Domain: "jansen.example", Lifetimes: spool.Lifetimes{MaxAge: 72 * time.Hour}})
	f.ok(f.node.ChangeEvents(f.Context(), events.AddHook{Login: login, URL: "https://jansen.example/hook", Secret: make([]byte, events.SecretBytes), By: "test"}))
	f.ok(f.node.ChangePort25(f.Context(), port25.AddComplaint{Login: login, Address: address, Text: "spam", By: "test"}))
	f.ok(f.node.ChangePort25(f.Context(), port25.SetReplyAddress{Login: login, Case: 1, Address: "case-1@isp.example"}))
}

// fill gives the account mail in every queue, in folders and in the trash.
func (f *fixture) fill() {
	f.ok(f.node.IndexFolders(f.Context(), folders.Index{Login: login, Limit: folders.MaxIndexBatch}))
	var queued []mail.ID
	for i := range 5 {
		queued = append(queued, f.receive(text(fmt.Sprint("queued ", i), 300*i+100), target(accountQueue, "info@jansen.example", "sales@jansen.example")))
	}
	f.receive(text("shared", 2*spool.ChunkBytes), target(accountQueue, "info@jansen.example"), target(mailboxQueue, "jan@isp.example"),
		target(spool.MailboxQueue(neighbor), "jansen2@isp.example"))
	f.receive(text("large", 3*spool.ChunkBytes+1), target(mailboxQueue, "jan@isp.example"))
	f.receive(text("read", 500), target(mailboxQueue, "jan@isp.example"))
	f.receive(text("spam", 500), target(quarantineQueue, "info@jansen.example"))
	f.must(f.node.RecordRefusals(f.Context(), history.RecordRefusals{Attempts: []history.Attempt{
		{Login: login, From: "a@spam.example", Verdict: history.Reject}, {Login: login, From: "b@spam.example", Verdict: history.Defer}}}))

	f.ok(f.node.Act(f.Context(), spool.Act{Action: spool.ActHold, Items: []spool.Item{{Queue: accountQueue, ID: queued[0]}}, By: "test", Reason: "why"}))
	f.ok(f.node.Act(f.Context(), spool.Act{Action: spool.ActRemove, Items: []spool.Item{{Queue: accountQueue, ID: queued[1]}}, By: "test"}))
	for i, when := range []rulebook.Conditions{{Sender: "sender@example.net"}, {Account: login}} {
		rule := propose(f, rulebook.Add{Spec: rulebook.Spec{Action: rulebook.Hold, When: when}, By: "test", Reason: "why"})
		propose(f, rulebook.HoldQueued{ID: rule.ID, Items: []spool.Item{{Queue: accountQueue, ID: queued[2+i]}}})
	}
	f.must(f.node.HoldQueue(f.Context(), spool.HoldQueue{Queue: accountQueue, By: "test", Reason: "holiday"}))

	f.do(folders.Manage{Login: login, Op: folders.Create, Name: "Projects"})
	f.ok(f.node.AppendMail(f.Context(), folders.Append{Login: login, Folder: 8, Size: 400, FlagSet: folders.FlagSet{Keywords: []string{"work"}}}, strings.NewReader(text("draft", 400))))
	f.do(folders.StoreFlags{Selection: folders.Selection{Login: login, Folder: folders.Inbox, UIDs: []folders.UID{1}}, Op: folders.FlagsAdd, FlagSet: folders.FlagSet{Flags: folders.Seen}})
	f.ok(f.node.DeleteMail(f.Context(), folders.Delete{Selection: folders.Selection{Login: login, Folder: folders.Inbox, UIDs: []folders.UID{3}}, By: "IMAP", KeepLimit: 1 << 30}))
}

// text returns a message of the given size that depends only on its arguments.
func text(subject string, size int) string {
	data := make([]byte, size)
	rand.NewChaCha8(sha256.Sum256([]byte(subject))).Read(data)
	copy(data, "Subject: "+subject+"\r\n\r\n")
	return string(data)
}

func target(q spool.QueueName, to ...mail.Address) spool.Target {
	t := spool.Target{Queue: q}
	for _, address := range to {
		t.To = append(t.To, mail.Recipient{Address: address})
	}
	return t
}

func (f *fixture) receive(body string, targets ...spool.Target) mail.ID {
	f.Helper()
	m := spool.EnqueueFiltered{Tracked: true, Enqueue: spool.Enqueue{Envelope: mail.Envelope{From: "sender@example.net"}, Targets: targets, Size: int64(len(body))}}
	for _, t := range targets {
		m.Copies = append(m.Copies, spool.Copy{PrependHeaders: "X-Queue: " + string(t.Queue) + "\r\n", Expires: f.node.Now().Add(time.Hour), QuarantineLimit: 1 << 30})
	}
	arrival := history.Arrival{Headers: history.Headers{MessageID: fmt.Sprintf("%d@example.net", len(body))}}
	noRules := func() (rulebook.Screening, error) { return rulebook.Screening{LastID: 100}, nil }
	rules, _ := noRules()
	out, err := f.node.StoreMessage(f.Context(), intake.Message{Mail: m, History: arrival, Rules: rules}, strings.NewReader(body), noRules)
	f.must(err)
	if out.ID == 0 {
		f.Fatalf("the message was refused: %+v", out)
	}
	return out.ID
}

func (f *fixture) messages(q spool.QueueName) []spool.Message {
	var err error
	all := slices.Collect(f.node.Spool().Messages(q, 0, &err))
	f.must(err)
	return all
}

// describe returns a message's record and content, without what is local to the cluster.
func (f *fixture) describe(m spool.Message) string {
	r, err := f.cluster.Spool().Open(&m)
	f.must(err)
	data, err := io.ReadAll(r)
	f.must(err)
	if m.Origin != nil {
		m.ID = m.Origin.ID
	}
	held := m.Hold != nil
	m.Body, m.Origin, m.Hold = 0, nil, nil
	return fmt.Sprintf("%+v held=%v %x", m, held, sha256.Sum256(data))
}

// view describes the account's mail, folders and history, as they must be in any cluster.
func (f *fixture) view() []string { return f.viewOf(login) }

func (f *fixture) viewOf(login mail.Login) (out []string) {
	add := func(format string, args ...any) { out = append(out, fmt.Sprintf(format, args...)) }
	state := f.node.Spool()
	usage, err := quota.Get(state.R, login)
	add("usage %+v", usage)
	for _, name := range append(move.Queues(login), spool.DeletedQueue(login)) {
		q, _, _ := state.Queue(name)
		add("%s %d %d %d %+v", name, q.Messages, q.Bytes, q.Held, q.Hold)
		for _, m := range f.messages(name) {
			add("%s", f.describe(m))
		}
		for e := range state.QueueTrash(name, 0, &err) {
			add("trash %s %d %+v", f.describe(e.Message), e.Until, e.Placements)
		}
	}
	f.must(err)
	all, err := f.node.Folders().Folders(login)
	for _, folder := range all {
		folder.UIDOffset = 0
		add("folder %+v", folder)
		for e := range f.node.Folders().Entries(login, folder.ID, folders.UIDRange{From: 1, To: folders.MaxUID}, &err) {
			it := e.Copy(folder.ID).Item(login)
			m, _, _ := state.Message(it.Queue, it.ID)
			add("entry %d %s %d %v %s", e.UID, e.To, e.Date, e.FlagSet, f.describe(m))
		}
	}
	f.must(err)
	for _, e := range f.search(history.Query{Login: login}) {
		add("history %+v %d %v %+v", e.Attempt, e.At, e.State, e.Events)
	}
	return out
}

func (f *fixture) search(q history.Query) []history.Entry {
	page, err := history.Reader{R: f.node.Spool().R}.Search(&q, history.Cursor{}, 10_000)
	f.must(err)
	return page.Entries
}

// state returns the records that start with one of the prefixes, or all records.
func (f *fixture) state(prefixes ...string) map[string]string {
	all := map[string]string{}
	f.must(kv.Each(f.node.Spool().R, kv.Range{From: []byte{0}, To: []byte{0xff}}, func(key, value []byte) error {
		if len(prefixes) == 0 || hasPrefix(string(key), prefixes...) {
			all[string(key)] = string(value)
		}
		return nil
	}))
	return all
}

func hasPrefix(key string, prefixes ...string) bool {
	return slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(key, p) })
}

func (f *fixture) verify() {
	f.Helper()
	state := f.cluster.Spool()
	f.ok(state.Verify(func(fault spool.Inconsistency) { f.Errorf("%+v", fault) }, nil, machine.BodyRefs(state.R)))
	f.ok(f.node.Folders().Verify(func(fault string) { f.Error(fault) }))
}

func (f *fixture) wantView(want []string) {
	f.Helper()
	got := f.view()
	for i := range max(len(got), len(want)) {
		if i >= len(got) || i >= len(want) || got[i] != want[i] {
			f.Fatalf("line %d differs:\ngot  %q\nwant %q", i, got[min(i, len(got)):min(i+1, len(got))], want[min(i, len(want)):min(i+1, len(want))])
		}
	}
	f.verify()
}

// run is one move of the account.
type run struct {
	from, to *fixture
	ref      move.Ref
}

func begin(from, to *fixture, id move.ID) run {
	r, secret := run{from, to, move.Ref{Login: login, ID: id}}, move.Secret("secret")
	plan, err := from.src.Plan(from.Context(), login)
	from.must(err)
	from.do(move.Begin{Ref: r.ref, To: move.Peer{URL: "https://other.example"}, Secret: secret, By: "test"})
	propose(to, move.Reserve{ID: id, Account: plan.Account, SecretHash: secret.Hash(), By: "test"})
	return r
}

// missing returns the bodies that the destination lacks.
func (r run) missing() (all []Body) {
	for cursor := ""; ; {
		page, next, err := r.from.src.Bodies(login, cursor, 3)
		r.from.must(err)
		if all, cursor = append(all, page...), next; next == "" {
			break
		}
	}
	missing, err := r.to.dst.Missing(r.ref, all)
	r.to.must(err)
	return missing
}

func (r run) stream(bodies []Body) []byte {
	var stream bytes.Buffer
	r.from.must(r.from.src.WriteBodies(r.from.Context(), &stream, login, bodies))
	return stream.Bytes()
}

func (r run) stage(stream []byte) error {
	return r.to.dst.StageBodies(r.to.Context(), r.ref, bytes.NewReader(stream))
}

func (r run) copyBodies() { r.to.must(r.stage(r.stream(r.missing()))) }

func (r run) close() { propose(r.from, move.Close{Ref: r.ref, By: "test"}) }

func (r run) export(id string) (batches [][]byte, m Manifest) {
	m, err := r.from.src.Export(r.from.Context(), login, id, func(b []byte) error { batches = append(batches, b); return nil })
	r.from.must(err)
	return batches, m
}

func (r run) store(batch []byte) error { return r.to.dst.StageRecords(r.to.Context(), r.ref, batch) }

func (r run) seal(m Manifest) error { return r.to.dst.Verify(r.to.Context(), r.ref, m) }

func (r run) copyRecords(id string) {
	batches, m := r.export(id)
	for _, b := range batches {
		r.to.must(r.store(b))
	}
	r.to.must(r.seal(m))
}

// finish runs Finish for the move, which must be the only one that needs it.
func (r run) finish() {
	refs, err := r.to.dst.Unfinished()
	if err != nil || !slices.Equal(refs, []move.Ref{r.ref}) {
		r.to.Fatalf("unfinished moves: %v, %v", refs, err)
	}
	r.to.must(r.to.dst.Finish(r.to.Context(), r.ref))
	if refs, _ := r.to.dst.Unfinished(); len(refs) > 0 || len(r.to.state("T")) > 0 {
		r.to.Fatalf("the move has left %v and %q", refs, r.to.state("T"))
	}
}

func (r run) open() {
	propose(r.to, move.Open{Ref: r.ref, By: "test"})
	r.from.do(move.StartForwarding{Ref: r.ref, By: "test"})
	r.finish()
}

func (r run) complete() {
	r.copyBodies()
	r.close()
	r.copyRecords("export")
	r.open()
}
