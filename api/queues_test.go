package api

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/queues"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// newQueuesFixture returns a fixture with mail in account, mailbox and outbound queues, and the message IDs labeled
// "a" to "f".
func newQueuesFixture(t *testing.T) (*fixture, map[string]string) {
	fx := newSimulatedFixture(t)
	fx.addAccount("jansen", "192.0.2.10")
	fx.addAccount("pietersen")
	ids := map[string]string{
		"a": fx.enqueue("account/jansen", "alice@news.example", "x@jansen.example", 1000, 3*time.Hour),
		"b": fx.enqueue("account/jansen", "Bob@shop.example", "info@jansen.example", 5000, 50*time.Minute),
		"c": fx.enqueue("account/jansen", "", "x@jansen.example", 200, time.Minute),
		"d": fx.enqueue("account/pietersen", "alice@news.example", "p@pietersen.example", 1000, 26*time.Hour),
		"e": fx.enqueue("mailbox/jansen", "carol@x.example", "jansen@provider.example", 300, time.Hour),
		"f": fx.enqueue("out/far.example", "jansen@jansen.example", "z@far.example", 400, 2*time.Hour),
	}
	fx.failAttempt("account/jansen", "connection refused", 40*time.Minute)
	return fx, ids
}

// labelsOf returns the sorted, concatenated labels of the messages in rows.
func labelsOf(ids map[string]string, rows []wire.QueueRow) string {
	var out []string
	for _, r := range rows {
		for k, id := range ids {
			if id == r.QueueID {
				out = append(out, k)
			}
		}
	}
	slices.Sort(out)
	return strings.Join(out, "")
}

func TestMessagesAreFoundByWhatIsKnownOfThem(t *testing.T) {
	fx, ids := newQueuesFixture(t)
	noError(t, fx.admin.HoldQueue(fx.ctx(), "account/pietersen", wire.QueueHold{Reason: "asked"}))
	if _, err := fx.admin.Act(fx.ctx(), wire.Action{Action: "hold", IDs: []string{ids["b"]}}, nil); err != nil {
		t.Fatal(err)
	}
	if err := fx.apply(func(txn *spool.Txn) error {
		_, err := spool.Claim{Queue: "out/far.example", Node: "n2", Session: 1, Until: txn.Now.Add(time.Hour), Cause: spool.CauseNew}.Apply(txn)
		return err
	}); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		f    wire.Filter
		want string
	}{
		{wire.Filter{}, "abcdef"},
		{wire.Filter{Account: "jansen"}, "abce"},
		{wire.Filter{Account: "Jansen", Queue: "account/JANSEN"}, "abc"},
		{wire.Filter{Queue: "account/jansen"}, "abc"},
		{wire.Filter{Queue: "out/far.example"}, "f"},
		{wire.Filter{Domain: "Jansen.Example"}, "abc"},
		{wire.Filter{Domain: "far.example"}, "f"},
		{wire.Filter{Sender: "bob@SHOP.example"}, "b"},
		{wire.Filter{Sender: " Bob <bob@shop.example>"}, "b"},
		{wire.Filter{Sender: "@news.example"}, "ad"},
		{wire.Filter{Sender: "<>"}, "c"},
		{wire.Filter{Sender: "*o*.example"}, "be"},
		{wire.Filter{Recipient: "x@jansen.example"}, "ac"},
		{wire.Filter{Recipient: "info@*"}, "b"},
		{wire.Filter{MinAge: "1h30m"}, "adf"},
		{wire.Filter{MinAge: "1d"}, "d"},
		{wire.Filter{MaxAge: "10m"}, "c"},
		{wire.Filter{MinSize: 1000, MaxSize: 1000}, "ad"},
		{wire.Filter{State: "mailbox"}, "e"},
		{wire.Filter{State: "hold"}, "bd"},
		{wire.Filter{State: "active"}, "f"},
		{wire.Filter{State: "deferred"}, "ac"},
		{wire.Filter{State: "trash"}, ""},
		{wire.Filter{Account: "jansen", Sender: "@news.example", MinAge: "1h"}, "a"},
	} {
		rows := collect(t, fx.admin.Messages(fx.ctx(), c.f, client.Page{}))
		if got := labelsOf(ids, rows); got != c.want {
			t.Errorf("%+v: got %s, want %s", c.f, got, c.want)
		}
	}
}

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// For a mistyped login, an empty result would suggest that the customer has no mail.
func TestAFilterForAnAccountThatDoesNotExistIsRefused(t *testing.T) {
	fx := newFixture(t)
	for _, f := range []wire.Filter{{Account: "jansne"}, {Queue: "account/jansne"}} {
		for _, err := range fx.admin.Messages(fx.ctx(), f, client.Page{}) {
			wantKind(t, err, mail.NotFound, "no account jansne")
		}
		_, err := fx.admin.Act(fx.ctx(), wire.Action{Action: "retry", Filter: &f}, nil)
		wantKind(t, err, mail.NotFound, "no account jansne")
	}
}

func TestAMessageRowHasTheNamesOfPostqueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fx, ids := newQueuesFixture(t)
		rows := collect(t, fx.admin.Messages(fx.ctx(), wire.Filter{Queue: "account/jansen"}, client.Page{}))
		if rows[0].QueueID != ids["a"] || rows[2].QueueID != ids["c"] {
			t.Fatal("not in order of arrival")
		}
		a, c := rows[0], rows[2]
		if a.QueueName != "deferred" || a.MessageSize != 1000 || a.Sender != "alice@news.example" || a.Account != "jansen" ||
			a.Recipients[0] != (wire.Recipient{Address: "x@jansen.example", DelayReason: "connection refused"}) ||
			time.Since(time.Unix(a.ArrivalTime, 0)) != 3*time.Hour || a.NextAttempt == 0 || a.Failures != 1 || c.Failures != 0 { // c arrived after the attempt
			t.Fatalf("%+v, %+v", a, c)
		}
		if c.Sender != wire.NullSender {
			t.Fatalf("%+v", c)
		}
		_, text := fx.rawAdmin("GET", wire.Prefix+"/messages?limit=1", "")
		for _, name := range []string{"queue_name", "queue_id", "arrival_time", "message_size", "sender", "recipients", "address", "delay_reason", "account", "attempts", "next_attempt"} {
			if !strings.Contains(text, `"`+name+`"`) {
				t.Errorf("no %s in %s", name, text)
			}
		}
	})
}

func TestASearchGoesOnAfterACursor(t *testing.T) {
	fx, ids := newQueuesFixture(t)
	var all, paged []wire.QueueRow
	all = collect(t, fx.admin.Messages(fx.ctx(), wire.Filter{}, client.Page{}))
	after := ""
	for {
		part := collect(t, fx.admin.Messages(fx.ctx(), wire.Filter{}, client.Page{After: after, Limit: 2}))
		paged = append(paged, part...)
		if len(part) < 2 {
			break
		}
		after = part[1].Queue + ":" + part[1].QueueID
	}
	if fmt.Sprint(all) != fmt.Sprint(paged) || labelsOf(ids, all) != "abcdef" {
		t.Fatalf("%v\n%v", all, paged)
	}
}

func TestALongQueueIsReadInPages(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	const n = 2*endpoint.PageSize + 7
	for range n {
		fx.enqueue("account/jansen", "a@b.example", "x@jansen.example", 100, 0)
	}
	if got := len(collect(t, fx.admin.Messages(fx.ctx(), wire.Filter{}, client.Page{}))); got != n {
		t.Fatal(got)
	}
	if got := len(collect(t, fx.admin.Messages(fx.ctx(), wire.Filter{}, client.Page{Limit: endpoint.PageSize + 1}))); got != endpoint.PageSize+1 {
		t.Fatal(got)
	}
}

func TestTheSummaryCountsByAge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fx, _ := newQueuesFixture(t)
		fx.limits.Quota = 62_000
		var got []string
		for _, q := range collect(t, fx.admin.Queues(fx.ctx(), true, false, client.Page{})) {
			got = append(got, fmt.Sprint(q.Queue, q.Messages, q.Bytes, q.Ages, q.QuotaPercent, q.LastWords))
		}
		want := []string{
			"account/jansen 3 6200 [1 0 0 0 1 0 1 0 0 0] 10.4 connection refused",
			"account/pietersen 1 1000 [0 0 0 0 0 0 0 0 0 1] 1.6 ",
			"mailbox/jansen 1 300 [0 0 0 0 1 0 0 0 0 0] 10.4 ",
			"out/far.example 1 400 [0 0 0 0 0 1 0 0 0 0] 0 ",
		}
		for i := range want {
			if i >= len(got) || strings.ReplaceAll(got[i], " ", "") != strings.ReplaceAll(want[i], " ", "") {
				t.Fatalf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
			}
		}
		one, err := fx.admin.Queue(fx.ctx(), "account/jansen")
		if err != nil || time.Since(one.Oldest) != 3*time.Hour || one.NextCause != "timer" {
			t.Fatalf("%+v %v", one, err)
		}
		_, err = fx.admin.Queue(fx.ctx(), "account/nobody")
		wantKind(t, err, mail.NotFound, "nobody")
	})
}

func TestActionsByIDAndTheirUndoing(t *testing.T) {
	fx, ids := newQueuesFixture(t)
	act := func(action string, labels ...string) wire.Progress {
		t.Helper()
		a := wire.Action{Action: action, Reason: "test"}
		for _, l := range labels {
			a.IDs = append(a.IDs, ids[l])
		}
		p, err := fx.admin.Act(fx.ctx(), a, nil)
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	state := func(label string) string {
		m, err := fx.admin.Message(fx.ctx(), ids[label])
		if err != nil {
			return mail.KindOf(err).String()
		}
		return m.Rows[0].QueueName
	}
	if p := act("hold", "a", "b", "a"); p.Seen != 2 || p.Done != 2 || state("a") != "hold" {
		t.Fatal(p, state("a"))
	}
	if p := act("release", "a"); p.Done != 1 || state("a") != "deferred" {
		t.Fatal(p, state("a"))
	}
	if p := act("remove", "a", "e"); p.Done != 1 || p.SkippedMailboxes != 1 || state("a") != "trash" || state("e") != "mailbox" {
		t.Fatal(p, state("a"))
	}
	m, _ := fx.admin.Message(fx.ctx(), ids["a"])
	if r := m.Rows[0].Removed; r == nil || r.Reason != "test" || r.Until.IsZero() {
		t.Fatalf("%+v", m.Rows[0])
	}
	if p := act("remove", "a"); p.Missing != 1 || p.Done != 0 {
		t.Fatal(p)
	}
	if p := act("requeue", "a", "b"); p.Done != 1 || p.Missing != 1 || state("a") != "deferred" {
		t.Fatal(p, state("a"))
	}
	if p := act("bounce", "a"); p.Done != 1 || state("a") != "trash" {
		t.Fatal(p, state("a"))
	}
	dsns, err := fx.Spool().PendingDSNs(spool.DSNKey{}, 10)
	if err != nil || len(dsns) != 1 || dsns[0].From != "alice@news.example" {
		t.Fatal(dsns, err)
	}
	if p := act("retry", "d"); p.Done != 1 {
		t.Fatal(p)
	}
	recs := collect(t, fx.admin.Audit(fx.ctx(), client.AuditFilter{Action: "queue remove"}, client.Page{}))
	if len(recs) != 1 || recs[0].Reason != "test" || recs[0].By != SocketName {
		t.Fatalf("%+v", recs)
	}
}

// skewedNode is a node whose clock differs from the leader's, which timestamps the records.
type skewedNode struct {
	*fixture
	skew time.Duration
}

func (n skewedNode) Now() mail.Time { return n.fixture.Now().Add(n.skew) }

func (n skewedNode) Act(_ context.Context, c spool.Act) (out spool.ActResult, err error) {
	return out, n.apply(func(txn *spool.Txn) error {
		txn.TrashBounced = true // as at the current protocol version
		out, err = c.Apply(txn)
		return err
	})
}

// The Undo value of a hold, remove or bounce selects the same messages, whichever node handled the action.
func TestAnActionCanBeUndoneDespiteClockSkew(t *testing.T) {
	for _, skew := range []time.Duration{0, time.Second, -time.Second} {
		for action, undo := range map[string]string{"hold": "release", "remove": "requeue", "bounce": "requeue"} {
			fx, ids := newQueuesFixture(t)
			fx.setDeps(func(d *Deps) { d.Node = skewedNode{fx, skew} })
			if skew != 0 {
				fx.setDeps(func(d *Deps) { d.Replica = &fakeReplica{} })
			}
			p, err := fx.admin.Act(fx.ctx(), wire.Action{Action: action, IDs: []string{ids["a"]}, Reason: "a mistake"}, nil)
			if err != nil || p.Done != 1 || p.Undo == nil {
				t.Fatalf("%s: %+v %v", action, p, err)
			}
			if p, err = fx.admin.Act(fx.ctx(), wire.Action{Action: undo, Filter: &wire.Filter{}, Undo: p.Undo}, nil); err != nil || p.Done != 1 {
				t.Errorf("%s by a clock that is %s ahead: %d are undone, %v", action, skew, p.Done, err)
			}
		}
	}
}

func TestSubjectIsHiddenWithoutPermissionToReadMail(t *testing.T) {
	fx, ids := newQueuesFixture(t)
	noError(t, fx.setTokens("looks read "+digest("looks"), "reads admin "+digest("reads")))
	for token, subject := range map[string]string{"looks": "", "reads": "test"} {
		if m, err := fx.clientWithToken(token).Message(fx.ctx(), ids["a"]); err != nil || m.Subject != subject || len(m.Rows) != 1 {
			t.Errorf("token %s sees subject %q: %+v %v", token, m.Subject, m, err)
		}
	}
}

func TestAnActionOnMessagesForManyIsCutIntoCommandsByTheirRecipients(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	recipients := make([]mail.Recipient, spool.MaxRecipients)
	for i := range recipients {
		recipients[i].Address = mail.Address(fmt.Sprintf("user%d@jansen.example", i))
	}
	const n = 2*queues.MaxBatchRecipients/spool.MaxRecipients + 1
	var ids []string
	for range n {
		noError(t, fx.apply(func(txn *spool.Txn) error {
			result, err := txn.Enqueue(spool.Enqueue{Size: 1, Targets: []spool.Target{{Queue: "account/jansen", To: recipients}}}, []byte("x"))
			ids = append(ids, result.ID.String())
			return err
		}))
	}
	node := &actCountingNode{Node: fx.server.deps.Node}
	fx.setDeps(func(d *Deps) { d.Node = node })
	for _, a := range []wire.Action{{Action: "hold", All: true}, {Action: "remove", IDs: ids}} {
		if p, err := fx.admin.Act(fx.ctx(), a, nil); err != nil || p.Done != n || node.acts.Swap(0) != 3 {
			t.Errorf("%s, in three commands: %+v, %v", a.Action, p, err)
		}
	}
}

type actCountingNode struct {
	Node
	acts atomic.Int64
}

func (n *actCountingNode) Act(ctx context.Context, c spool.Act) (spool.ActResult, error) {
	n.acts.Add(1)
	return n.Node.Act(ctx, c)
}

func TestActionsByFilterCountExactlyAndActOnThat(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.addAccount("pietersen")
	const n = 2*spool.MaxItems + 30
	for range n {
		fx.enqueue("account/jansen", "spam@bad.example", "x@jansen.example", 50, time.Hour)
	}
	fx.enqueue("account/pietersen", "spam@bad.example", "x@pietersen.example", 50, time.Hour)
	fx.enqueue("account/jansen", "good@good.example", "x@jansen.example", 50, time.Hour)
	f := &wire.Filter{Account: "jansen", Sender: "@bad.example"}
	dry, err := fx.admin.Act(fx.ctx(), wire.Action{Action: "remove", Filter: f, DryRun: true}, nil)
	if err != nil || dry.Done != n || !dry.DryRun {
		t.Fatal(dry, err)
	}
	if got := len(collect(t, fx.admin.Messages(fx.ctx(), wire.Filter{}, client.Page{}))); got != n+2 {
		t.Fatalf("the dry run removed: %d left", got)
	}
	done, err := fx.admin.Act(fx.ctx(), wire.Action{Action: "remove", Filter: f}, nil)
	if err != nil || done.Done != n {
		t.Fatal(done, err)
	}
	if got := len(collect(t, fx.admin.Messages(fx.ctx(), wire.Filter{}, client.Page{}))); got != 2 {
		t.Fatal(got)
	}
	back, err := fx.admin.Act(fx.ctx(), wire.Action{Action: "requeue", Filter: f}, nil)
	if err != nil || back.Done != n {
		t.Fatal(back, err)
	}
	all, err := fx.admin.Act(fx.ctx(), wire.Action{Action: "hold", All: true}, nil)
	if err != nil || all.Done != n+2 {
		t.Fatal(all, err)
	}
	var audited []string
	for _, r := range collect(t, fx.admin.Audit(fx.ctx(), client.AuditFilter{Action: "queue"}, client.Page{})) {
		_, chosen, _ := strings.Cut(r.Object, " ")
		audited = append(audited, r.Action+" "+chosen)
	}
	const accountFilter = "account=jansen sender=@bad.example"
	for _, want := range []string{"queue remove " + accountFilter, "queue requeue " + accountFilter, "queue hold ALL"} {
		if !slices.Contains(audited, want) {
			t.Errorf("no record of %q in %q", want, slices.Compact(audited))
		}
	}
	_, err = fx.admin.Act(fx.ctx(), wire.Action{Action: "remove", Filter: &wire.Filter{State: "hold"}}, nil)
	wantKind(t, err, mail.Invalid, "every message of every account")
	_, err = fx.admin.Act(fx.ctx(), wire.Action{Action: "remove", Filter: &wire.Filter{State: "trash", Account: "jansen"}}, nil)
	wantKind(t, err, mail.Invalid, "requeue and purge apply only to removed mail")
}

func TestMailOnTheWireIsNotActedOn(t *testing.T) {
	fx, ids := newQueuesFixture(t)
	id, _ := mail.ParseID(ids["b"])
	fx.busy[id] = true
	var texts []string
	p, err := fx.admin.Act(fx.ctx(), wire.Action{Action: "remove", Filter: &wire.Filter{Queue: "account/jansen"}}, func(p wire.Progress) { texts = append(texts, p.Errors...) })
	if err != nil || p.Done != 2 || p.Failed != 1 || len(texts) != 1 || !strings.Contains(texts[0], ids["b"]) {
		t.Fatal(p, err, texts)
	}
}

func TestAnActionThatCannotBeCommittedSaysHowFarItCame(t *testing.T) {
	fx, _ := newQueuesFixture(t)
	fx.commandErr = &mail.Error{Kind: mail.Unavailable, Err: errors.New("no leader")}
	_, err := fx.admin.Act(fx.ctx(), wire.Action{Action: "hold", All: true}, nil)
	wantKind(t, err, mail.Unavailable, "stopped after 0 messages: no leader")
}

func TestAMessageIsShown(t *testing.T) {
	fx, ids := newQueuesFixture(t)
	m, err := fx.admin.Message(fx.ctx(), strings.ToLower(ids["a"]))
	if err != nil || len(m.Rows) != 1 || m.Rows[0].Queue != "account/jansen" || m.Queues[0].LastWords != "connection refused" {
		t.Fatal(m, err)
	}
	var text, headers strings.Builder
	noError(t, fx.admin.Body(fx.ctx(), &text, ids["a"], false))
	noError(t, fx.admin.Body(fx.ctx(), &headers, ids["a"], true))
	if len(text.String()) != 1000 || !strings.HasSuffix(text.String(), "xxx") || headers.String() != "Subject: test\r\n\r\n" {
		t.Fatalf("%d bytes; headers %q", text.Len(), headers.String())
	}
	_, err = fx.admin.Message(fx.ctx(), mail.NewID(999, 0).String())
	wantKind(t, err, mail.NotFound, "to check its history: bsmtpd history show 00000003SS000")
	wantKind(t, fx.admin.Body(fx.ctx(), &text, mail.NewID(999, 0).String(), false), mail.NotFound, "to check its history: bsmtpd history show 00000003SS000")
}

func TestWholeQueuesAreHeldReleasedAndTried(t *testing.T) {
	fx, _ := newQueuesFixture(t)
	noError(t, fx.admin.HoldQueue(fx.ctx(), "account/jansen", wire.QueueHold{Reason: "moving house"}))
	q, err := fx.admin.Queue(fx.ctx(), "account/jansen")
	if err != nil || q.Hold == nil || q.Hold.Reason != "moving house" || q.Hold.By != SocketName {
		t.Fatal(q, err)
	}
	if tr, err := fx.admin.RetryQueue(fx.ctx(), "account/jansen"); err != nil || tr.State != "held" {
		t.Fatal(tr, err)
	}
	noError(t, fx.admin.ReleaseQueue(fx.ctx(), "account/jansen"))
	if tr, err := fx.admin.RetryQueue(fx.ctx(), "account/jansen"); err != nil || tr != (wire.Triggered{Messages: 3, State: "due"}) {
		t.Fatal(tr, err)
	}
	_, err = fx.admin.RetryQueue(fx.ctx(), "mailbox/jansen")
	wantKind(t, err, mail.Invalid, "not a delivery queue")
	wantKind(t, fx.admin.HoldQueue(fx.ctx(), "account/nobody", wire.QueueHold{}), mail.NotFound, "nobody")
	// A queue can be held even if it has never contained mail.
	fx.addAccount("new")
	noError(t, fx.admin.HoldQueue(fx.ctx(), "account/new", wire.QueueHold{}))

	p, err := fx.admin.RetryQueues(fx.ctx(), wire.QueueRetry{All: true}, nil)
	if err != nil || p.Seen != 3 || p.Done != 3 {
		t.Fatal(p, err)
	}
	p, err = fx.admin.RetryQueues(fx.ctx(), wire.QueueRetry{Queues: []string{"account/pietersen", "account/new"}}, nil)
	if err != nil || p.Done != 1 {
		t.Fatal(p, err)
	}
	_, err = fx.admin.RetryQueues(fx.ctx(), wire.QueueRetry{}, nil)
	wantKind(t, err, mail.Invalid, "specify queues")
}

func TestDeliveryIsSuspendedAndResumed(t *testing.T) {
	fx, _ := newQueuesFixture(t)
	until := time.Now().Add(time.Hour).UTC().Truncate(time.Second)
	noError(t, fx.admin.Suspend(fx.ctx(), wire.Suspension{Scope: "all", Reason: "works on the line", Until: until}))
	noError(t, fx.admin.Suspend(fx.ctx(), wire.Suspension{Scope: "account/jansen"}))
	list, err := fx.admin.Suspensions(fx.ctx())
	if err != nil || len(list) != 2 {
		t.Fatal(list, err)
	}
	i := slices.IndexFunc(list, func(s wire.Suspension) bool { return s.Scope == "all" })
	if s := list[i]; s.Reason != "works on the line" || !s.Until.Equal(until) || s.By != SocketName || s.At.IsZero() {
		t.Fatalf("%+v", s)
	}
	rows := collect(t, fx.admin.Messages(fx.ctx(), wire.Filter{Account: "pietersen"}, client.Page{}))
	if rows[0].QueueName != "hold" {
		t.Fatal(rows)
	}
	noError(t, fx.admin.Resume(fx.ctx(), "all"))
	noError(t, fx.admin.Resume(fx.ctx(), "account/jansen"))
	wantKind(t, fx.admin.Resume(fx.ctx(), "all"), mail.NotFound, "not suspended")
	wantKind(t, fx.admin.Suspend(fx.ctx(), wire.Suspension{Scope: "account/nobody"}), mail.NotFound, "nobody")
	wantKind(t, fx.admin.Suspend(fx.ctx(), wire.Suspension{Scope: "mailbox/jansen"}), mail.Invalid, "fetched rather than pushed")
}

// After a clock error, the spool's time may be ahead. A suspension for one hour by the operator's clock must still
// last one hour.
func TestASuspensionForAnHourWhileTheSpoolIsADayAhead(t *testing.T) {
	fx, _ := newQueuesFixture(t)
	fx.clockOffset = 24 * time.Hour
	noError(t, fx.admin.Suspend(fx.ctx(), wire.Suspension{Scope: "all", Until: time.Now().Add(time.Hour)}))
	row := func() string {
		return collect(t, fx.admin.Messages(fx.ctx(), wire.Filter{Account: "pietersen"}, client.Page{}))[0].QueueName
	}
	if row() != "hold" {
		t.Fatal("it is over at once")
	}
	fx.clockOffset += 2 * time.Hour
	if row() == "hold" {
		t.Fatal("it is in force after two hours")
	}
}

func TestTheStatusCountsWhatIsWaiting(t *testing.T) {
	fx, _ := newQueuesFixture(t)
	st, err := fx.admin.Status(fx.ctx())
	if err != nil || st.Messages != 6 || st.Queues != 4 || st.Bytes != 7900 || st.Failing != 1 || !st.Ready || st.Version != "test" {
		t.Fatalf("%+v %v", st, err)
	}
	fx.notReady = []string{"low space"}
	if st, _ = fx.admin.Status(fx.ctx()); st.Ready || st.Reasons[0] != "low space" {
		t.Fatalf("%+v", st)
	}
}

func TestMailThatComesAfterAnActionBeganIsNotActedOn(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.enqueue("account/jansen", "a@b.example", "x@jansen.example", 50, time.Minute)
	fx.enqueue("account/jansen", "", "x@jansen.example", 50, -time.Hour) // for example, a DSN caused by the action itself
	// The Raft log's clock may be ahead of this node's, so mail from the future is still listed.
	if rows := collect(t, fx.admin.Messages(fx.ctx(), wire.Filter{}, client.Page{})); len(rows) != 2 {
		t.Fatal(rows)
	}
	p, err := fx.admin.Act(fx.ctx(), wire.Action{Action: "bounce", Filter: &wire.Filter{Account: "jansen"}}, nil)
	if err != nil || p.Seen != 1 || p.Done != 1 {
		t.Fatal(p, err)
	}
}

// After a server is fixed, its bounced mail can be requeued without the spam that was removed.
func TestOnlyBouncedMailIsRequeued(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.enqueue("account/jansen", "spam@bad.example", "jan@jansen.example", 100, time.Minute)
	accountFilter := func(state string) *wire.Filter { return &wire.Filter{Account: "jansen", State: state} }
	if p, err := fx.admin.Act(fx.ctx(), wire.Action{Action: "remove", Filter: accountFilter("")}, nil); err != nil || p.Done != 1 {
		t.Fatal(p, err)
	}
	rejectMessage(fx)
	if p, err := fx.admin.Act(fx.ctx(), wire.Action{Action: "requeue", Filter: accountFilter("trash"), DryRun: true}, nil); err != nil || p.Seen != 2 {
		t.Fatal(p, err)
	}
	if p, err := fx.admin.Act(fx.ctx(), wire.Action{Action: "requeue", Filter: accountFilter("returned")}, nil); err != nil || p.Done != 1 {
		t.Fatal(p, err)
	}
	rows := collect(t, fx.admin.Messages(fx.ctx(), *accountFilter("trash"), client.Page{}))
	if len(rows) != 1 || rows[0].Sender != "spam@bad.example" {
		t.Errorf("the trash has %+v", rows)
	}
}
