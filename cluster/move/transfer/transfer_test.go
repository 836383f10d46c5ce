package transfer

import (
	"fmt"
	"io"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/events"
	"bsmtpd/account/move"
	"bsmtpd/account/relay"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/move/records"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/rulebook"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
	"bsmtpd/spool/history"
	"bsmtpd/test/tier"
)

// settings returns the account's records that are the same in any cluster.
func (f *fixture) settings() map[string]string {
	all := f.state("A/", "D/", "d/", "a/", "an/", "l/", "Ps/", "Pt/", "Pf/", "Pk/", "Pd/", "R", "f/", "fl/", "F/", "L/jansen\x00", "L/\xff", "acc", "ag/", "evtH/", "evtE/", "Cb/")
	maps.DeleteFunc(all, func(key, value string) bool { return strings.Contains(key+value, string(neighbor)) })
	if a := f.account(); a != nil {
		local := *a
		local.MovedIn = 0
		all["A/"+string(login)] = string(kv.Encode(local))
	}
	return all
}

func (f *fixture) wantState(got, want map[string]string) {
	f.Helper()
	for _, key := range slices.Concat(slices.Sorted(maps.Keys(want)), slices.Sorted(maps.Keys(got))) {
		g, inGot := got[key]
		if w, inWant := want[key]; g != w || inGot != inWant {
			f.Errorf("record %q is %.60q (%v), want %.60q (%v)", key, g, inGot, w, inWant)
		}
	}
}

// auditLog returns the actions in the account's audit log, read in small pages.
func (f *fixture) auditLog() (actions []string) {
	for before := uint64(0); ; {
		page, err := f.node.Directory().AccountAuditPage(f.account(), before, 2)
		f.must(err)
		for _, rec := range page.Records {
			if !strings.HasPrefix(rec.Action, "account move") {
				actions = append(actions, fmt.Sprint(rec.At, rec.Action, rec.After))
			}
		}
		if before = page.Next; before == 0 {
			return actions
		}
	}
}

func TestAccountIsTheSameAfterTwoMoves(t *testing.T) {
	a, b := newPair(t)
	c := newFixture(t)
	for i, hop := range [][2]*fixture{{a, b}, {b, c}} {
		from, to := hop[0], hop[1]
		from.do(relay.PutServer{Login: login, Name: fmt.Sprint("printer", i), MaxServers: 10, By: "test"})
		view, settings, audit := from.view(), from.settings(), from.auditLog()
		begin(from, to, move.ID(fmt.Sprint("move", i))).complete()
		to.wantView(view)
		to.wantState(to.settings(), settings)
		if got := to.auditLog(); len(audit) < 10 || !slices.Equal(got, audit) {
			t.Errorf("the audit log has %q, want %q", got, audit)
		}
		from.verify()
	}
}

func TestMovedAccountKeepsWorking(t *testing.T) {
	a, b := newPair(t)
	b.do(users.Put{Name: "reseller", Role: users.Partner, By: "test"})
	for _, sender := range []string{"x@example.org", "y@example.org"} { // these have the IDs of the source's rules
		propose(b, rulebook.Add{Spec: rulebook.Spec{Action: rulebook.Suspend, When: rulebook.Conditions{Sender: sender}}, By: "test", Reason: "why"})
	}
	begin(a, b, "move").complete()
	state := b.node.Spool()

	var holders []string
	for _, m := range b.messages(accountQueue)[:3] {
		holders = append(holders, m.Hold.By)
	}
	if want := []string{"test", "rule 1 of the previous cluster", "rule 3"}; !slices.Equal(holders, want) {
		t.Errorf("the messages are held by %q, want %q", holders, want)
	}
	if partner, _ := (users.Reader{R: state.R}).PartnerOf(login, b.account().Created); partner != "reseller" {
		t.Errorf("the partner is %q", partner)
	}
	if totp, _ := (users.Reader{R: state.R}).TOTP(users.AccountPrincipal(neighbor)); totp != nil {
		t.Error("the second factor of another account has moved")
	}

	feed, _ := events.Reader{R: state.R}.Feed(login)
	id := b.receive("new", target(mailboxQueue, "jan@isp.example"))
	if all := b.messages(mailboxQueue); all[len(all)-1].ID != id || all[len(all)-1].Origin != nil {
		t.Errorf("the last message is %+v, want the new one", all[len(all)-1])
	}
	if after, _ := (events.Reader{R: state.R}).Feed(login); feed.Len() == 0 || after.Last.Number != feed.Last.Number+1 {
		t.Errorf("the feed went from %+v to %+v", feed.Last, after.Last)
	}
	propose(b, folders.Transfer{Selection: folders.Selection{Login: login, Folder: folders.Inbox, UIDs: []folders.UID{1}}, To: 8})
	if all := b.messages(mailboxQueue); all[len(all)-1].ID == id || all[len(all)-1].Origin != nil {
		t.Errorf("the copy %+v would share its original's UIDL", all[len(all)-1])
	}

	var err error
	removed := slices.Collect(state.QueueTrash(accountQueue, 0, &err))[0].Message
	b.ok(b.node.Act(t.Context(), spool.Act{Action: spool.ActRequeue, Items: []spool.Item{{Queue: accountQueue, ID: removed.ID}}, By: "test"}))
	if entries := b.search(history.Query{Login: login, MessageID: "400@example.net"}); len(entries) != 1 || entries[0].AttemptID.ID != removed.ID || entries[0].State != history.StateWaiting {
		t.Errorf("the history of the requeued message is %+v", entries)
	}
	b.verify()
}

func TestImportsSuspensionMovesWithTheAccount(t *testing.T) {
	a, b := newPair(t)
	a.ok(nil, a.node.Suspend(t.Context(), spool.Suspend{Scope: spool.SuspensionScope(accountQueue), By: "test", Reason: spool.ImportSuspensionReason}))
	begin(a, b, "move").complete()
	if s, err := b.node.Spool().ImportSuspension(login, b.node.Now()); s == nil {
		t.Errorf("the account is not suspended at the destination: %v", err)
	}
}

func TestMailThatChangesWhileBodiesAreCopied(t *testing.T) {
	a, b := newPair(t)
	r := begin(a, b, "move")
	early := a.receive(text("delivered early", 600), target(mailboxQueue, "jan@isp.example"))
	late := a.receive(text("delivered late", 2*spool.ChunkBytes), target(mailboxQueue, "jan@isp.example"))
	purge := func(id mail.ID) {
		for _, action := range []spool.Action{spool.ActRemove, spool.ActPurge} {
			a.ok(a.node.Act(t.Context(), spool.Act{Action: action, Items: []spool.Item{{Queue: mailboxQueue, ID: id}}, By: "test"}))
		}
	}
	listed := r.missing()
	purge(early)
	b.must(r.stage(r.stream(listed)))
	b.verify()
	purge(late)
	a.receive(text("new", 700), target(mailboxQueue, "jan@isp.example"))
	_, err := a.src.Export(t.Context(), login, "open", nil)
	a.wantError(err, mail.Conflict, "not closed")

	r.close()
	batches, _ := r.export("first")
	b.wantError(r.store(batches[0]), mail.NotFound, "has not been staged")
	if missing := r.missing(); len(missing) != 1 {
		t.Fatalf("%d bodies are missing, want 1", len(missing))
	}
	r.complete()
	b.wantView(a.view())
	if got, want := len(b.state("b/")), len(a.state("b/")); got != want {
		t.Errorf("the destination has %d chunks, want %d", got, want)
	}
}

func TestBrokenAndRepeatedBodyStreams(t *testing.T) {
	a, b := newPair(t)
	r := begin(a, b, "move")
	stream, total := r.stream(r.missing()), len(r.missing())
	corrupt := slices.Clone(stream)
	corrupt[chunkHeaderBytes]++
	b.wantError(r.stage(corrupt), mail.Invalid, "corrupted")
	if err := r.stage(stream[:len(stream)-spool.ChunkBytes]); !strings.Contains(fmt.Sprint(err), io.ErrUnexpectedEOF.Error()) {
		t.Fatalf("a truncated stream returned %v", err)
	}
	if n := len(r.missing()); n == 0 || n == total {
		t.Fatalf("%d of %d bodies are missing", n, total)
	}
	b.verify()
	b.must(r.stage(stream))
	before := b.state("b/", "B/", "g/")
	b.must(r.stage(stream))
	b.wantState(b.state("b/", "B/", "g/"), before)
	r.complete()
	b.wantView(a.view())
	b.wantError(r.stage(stream), mail.Conflict, "opened")
}

// addMany stores messages in the mailbox, concurrently so that they share log entries.
func (f *fixture) addMany(n int) {
	const workers = 50
	var wg sync.WaitGroup
	for w := range workers {
		wg.Go(func() {
			for i := w; i < n; i += workers {
				f.receive(text(fmt.Sprint(i), 300), target(mailboxQueue, "jan@isp.example"))
			}
		})
	}
	wg.Wait()
}

func TestRepeatedAndRestartedExports(t *testing.T) {
	tier.LongUnderRace(t)
	a, b := newPair(t)
	a.addMany(1000)
	r := begin(a, b, "move")
	r.copyBodies()
	r.close()
	old, oldManifest := r.export("old")
	if len(old) < 2 || len(old) > 4 {
		t.Fatalf("%d batches for 1,000 messages; each costs a round trip while the account is closed", len(old))
	}
	b.wantError(r.store(old[1]), mail.Conflict, "not being imported")
	b.must(r.store(old[0]))
	b.must(r.store(old[1]))
	b.wantError(r.seal(oldManifest), mail.Conflict, "have arrived")
	if _, err := b.node.Directory().Account(login); err != nil || b.node.Directory().CheckOpen(login) == nil {
		t.Fatal("the account is open during its import")
	}

	batches, manifest := r.export("new")
	b.must(r.store(batches[0]))
	b.wantError(r.store(old[2]), mail.Conflict, "not being imported")
	b.wantError(r.store(batches[2]), mail.Conflict, "came before batch 1")
	for _, batch := range batches {
		b.must(r.store(batch))
		b.must(r.store(batch))
	}
	wrong := manifest
	wrong.Checksum = oldManifest.Checksum[1:]
	b.wantError(r.seal(wrong), mail.Conflict, "checksum")
	wrong = manifest
	wrong.Contents.Mailbox.Messages++
	b.wantError(r.seal(wrong), mail.Conflict, "instead of")
	b.must(r.seal(manifest))
	b.must(r.store(old[0])) // a late request must not undo a sealed import
	r.open()
	b.wantError(r.store(old[0]), mail.Conflict, "opened")
	b.wantView(a.view())
}

// lasting returns the records that a canceled move must leave as they were.
func (f *fixture) lasting() map[string]string {
	all := f.state()
	maps.DeleteFunc(all, func(key, _ string) bool {
		return hasPrefix(key, "0/", "own/", "M", "z/", "zr", "C/", "Hv/", "evtA/", "L/\xfe", "F/\x00n", "rule")
	})
	return all
}

func TestCancelLeavesNothingBehind(t *testing.T) {
	tier.LongUnderRace(t)
	a, b := newPair(t)
	a.addMany(600)
	b.do(users.Put{Name: "reseller", Role: users.Partner, By: "test"})
	before := b.lasting()
	for steps := range 4 {
		r := begin(a, b, move.ID(fmt.Sprint("move", steps)))
		stream := r.stream(r.missing())
		r.close()
		batches, _ := r.export("partial")
		switch steps {
		case 1:
			r.stage(stream[:spool.ChunkBytes*3/2]) // ends within a body
		case 2:
			b.must(r.stage(stream))
			b.must(r.store(batches[0]))
		case 3:
			b.must(r.stage(stream))
			r.copyRecords("complete")
		}
		b.wantError(b.dst.Finish(t.Context(), r.ref), mail.Conflict, "neither")
		propose(b, move.Cancel{Ref: r.ref, By: "test"})
		a.do(move.Abort{Ref: r.ref, Confirmed: true, By: "test"})
		b.wantError(r.store(batches[0]), mail.Conflict, "canceled")
		r.finish()
		b.wantState(b.lasting(), before)
		b.verify()
	}
	rules, _, _ := rulebook.Reader{R: b.node.Spool().R}.Rules()
	sizes, _ := learned.Reader{R: b.node.Spool().R}.Sizes()
	if slices.ContainsFunc(rules, func(r rulebook.Rule) bool { return r.IsActive(b.node.Now()) }) || sizes != (learned.Sizes{}) {
		t.Errorf("rules %+v and filter totals %+v are left", rules, sizes)
	}
}

func TestCanceledReturnKeepsTheForwardingAccount(t *testing.T) {
	a, b := newPair(t)
	begin(a, b, "away").complete()
	settings := a.settings()
	back := begin(b, a, "back")
	back.copyBodies()
	back.close()
	batches, _ := back.export("early")
	a.wantError(back.store(batches[0]), mail.Conflict, "has not been deleted")
	propose(a, move.Cancel{Ref: back.ref, By: "test"})
	back.finish()
	a.wantState(a.settings(), settings)
	a.verify()
}

func TestAccountMovesBackOverItsOldCopy(t *testing.T) {
	a, b := newPair(t)
	away := begin(a, b, "away")
	away.complete()
	b.receive(text("abroad", 800), target(mailboxQueue, "jan@isp.example"))
	b.do(users.RemovePasskey{Principal: reader, Digest: users.PasskeyDigest([]byte(reader)), By: "test"})
	view, settings := b.view(), b.settings()

	back := begin(b, a, "back")
	back.copyBodies()
	plan, err := b.src.Plan(t.Context(), login)
	b.must(err)
	for !propose(a, move.Reserve{ID: back.ref.ID, Account: plan.Account, Final: true, By: "test"}).Ready {
		a.do(move.DeleteCopy{Ref: away.ref})
		a.do(move.Finish{Ref: away.ref})
	}
	back.complete()
	if at := a.account().MovedIn; at != 0 {
		t.Errorf("the account counts as new since %d, so its tokens are rejected", at)
	}
	a.wantView(view)
	a.wantState(a.settings(), settings)
}

func TestExportFailsIfARuleHoldsMailMeanwhile(t *testing.T) {
	a, b := newPair(t)
	a.addMany(500)
	begin(a, b, "move").close()
	_, err := a.src.Export(t.Context(), login, "export", func([]byte) error {
		propose(a, rulebook.HoldQueued{ID: 1, Items: []spool.Item{{Queue: mailboxQueue, ID: a.messages(mailboxQueue)[0].ID}}})
		return nil
	})
	a.wantError(err, mail.Conflict, "changed during")
}

func TestMailOverQuotaMoves(t *testing.T) {
	a, b := newPair(t)
	account := a.account()
	account.Quota = 1000
	a.putAccount(*account)
	plan, err := a.src.Plan(t.Context(), login)
	a.must(err)
	if f, err := b.dst.Check(plan); err != nil || len(f.Problems) > 0 || !strings.Contains(fmt.Sprint(f.Notes), "raise the quota") {
		t.Errorf("the check returned %+v, %v", f, err)
	}
	begin(a, b, "move").complete()
	b.wantView(a.view())
}

func TestPlanNamesWhatCannotMove(t *testing.T) {
	a, b := newPair(t)
	b.putAccount(directory.Account{Login: neighbor, Aliases: []string{"jan"}, Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.7")}, RADIUSNames: []string{"line1"}})
	b.putDomain("jansen.example", neighbor)
	b.do(relay.PutServer{Login: neighbor, Name: "203.0.113.9", MaxServers: 10, By: "test"})
	plan, err := a.src.Plan(t.Context(), login)
	a.must(err)
	counts := []int64{plan.Queue.Messages, plan.Mailbox.Messages, plan.Quarantine.Messages, plan.Deleted.Messages, plan.Bodies.Messages, plan.History}
	if want := []int64{5, 3, 1, 2, 10, 11}; !slices.Equal(counts, want) || len(plan.Problems) > 0 {
		t.Errorf("the plan counts %v, want %v; its problems are %q", counts, want, plan.Problems)
	}
	wantAll := func(got []string, want ...string) {
		t.Helper()
		for _, text := range want {
			if !strings.Contains(strings.Join(got, "\n"), text) {
				t.Errorf("%q is missing in %q", text, got)
			}
		}
	}
	wantAll(plan.Notes, "Passkeys", "removed.example", "Rule 1 does not move", "SRS", "API tokens", "history")
	f, err := b.dst.Check(plan)
	b.must(err)
	wantAll(f.Problems, "alias jan ", "RADIUS name line1", "domain jansen.example", "address 192.0.2.7", "sending server 203.0.113.9")
	wantAll(f.Notes, "no partner reseller")
	plan.Protocol = machine.ProtocolVersion + 1
	f, _ = b.dst.Check(plan)
	wantAll(f.Problems, "upgrade")
	_, err = a.src.Plan(t.Context(), "nobody")
	a.wantError(err, mail.NotFound, "nobody")
}

// The moving account is older than the former customer's mail, so it would see that mail and get its bounces.
func TestMoveWaitsForAFormerCustomersOutboundMail(t *testing.T) {
	a, b := newPair(t)
	b.putAccount(directory.Account{Login: login})
	it := spool.Item{Queue: spool.OutboundQueue("example.org")}
	m := spool.EnqueueFiltered{Copies: []spool.Copy{{Sender: &spool.Sender{Login: login}}},
		Enqueue: spool.Enqueue{Envelope: mail.Envelope{From: "jansen@isp.example"}, Targets: []spool.Target{target(it.Queue, "x@example.org")}, Size: 4}}
	out, err := b.node.StoreMessage(t.Context(), intake.Message{Mail: m}, strings.NewReader("text"), nil)
	b.must(err)
	it.ID = out.ID
	b.must(b.node.RemoveAccount(t.Context(), directory.RemoveAccount{Login: login, By: "test"}))
	plan, err := a.src.Plan(t.Context(), login)
	a.must(err)
	if f, err := b.dst.Check(plan); err != nil || len(f.Problems) != 1 || !strings.Contains(f.Problems[0], it.ID.String()) {
		t.Errorf("the check returned %q, %v", f.Problems, err)
	}
	b.ok(b.node.Act(t.Context(), spool.Act{Action: spool.ActRemove, Items: []spool.Item{it}, By: "test"}))
	if f, err := b.dst.Check(plan); err != nil || len(f.Problems) > 0 {
		t.Errorf("without the message, the check returned %q, %v", f.Problems, err)
	}
}

// Moved attempts are older than their IDs. They must neither hide the attempts before them nor expire them.
func TestMovedHistoryKeepsTheOrderOfTime(t *testing.T) {
	t.Parallel()
	a, b := newFixture(t), newFixture(t)
	a.putAccount(directory.Account{Login: login})
	a.must(a.node.RecordRefusals(t.Context(), history.RecordRefusals{Attempts: []history.Attempt{{Login: login, Verdict: history.Reject, Age: history.MaxAttemptAge}}}))
	begin(a, b, "move").complete()
	propose(b, history.Expire{Retention: 110 * time.Second, Limit: 100})
	if got := b.search(history.Query{AllAccounts: true}); len(got) != 2 {
		t.Errorf("the history has %+v, want the attempts of both accounts", got)
	}
}

// forge returns a batch that has the account record of an export, and then the given records.
func forge(genuine []byte, export string, extra ...records.Record) []byte {
	b, _ := decodeBatch(genuine)
	b.Export, b.Records = export, append(b.Records[:1:1], extra...)
	return b.encode()
}

func TestBatchCannotChangeAnotherAccount(t *testing.T) {
	a, b := newPair(t)
	b.putDomain("neighbor.example", neighbor)
	b.do(relay.PutServer{Login: neighbor, Name: "203.0.113.1", MaxServers: 10, By: "test"})
	r := begin(a, b, "move")
	r.copyBodies()
	r.close()
	batches, _ := r.export("genuine")
	stolen := b.messages(spool.MailboxQueue(neighbor))[0]
	stolen.Body += 1 << 40 // no ID at the source
	one := []byte{0, 0, 0, 0, 0, 0, 0, 1}
	for i, rec := range []records.Record{
		{Kind: "0/settings"},
		{Kind: "A/*", Name: []byte("2")},
		{Kind: "f/*", Name: []byte("2")},
		{Kind: "Cl/*\x00"},
		{Kind: "d/*/", Name: []byte("neighbor.example"), Value: kv.Encode(directory.Domain{})},
		{Kind: "d/*/", Name: []byte("unreserved.example"), Value: kv.Encode(directory.Domain{})},
		{Kind: "Pf/", Name: []byte("account/jansen2")},
		{Kind: "Pf/", Name: []byte("person/admin")},
		{Kind: "Pf/", Name: []byte("reader/info@neighbor.example")},
		{Kind: "Rs/*\x00", Name: []byte("203.0.113.1")},
		{Kind: "rule/r", Name: one, Value: kv.Encode(rulebook.Rule{Spec: rulebook.Spec{Action: rulebook.Refuse}, Reason: "all mail"})},
		{Kind: "m/mailbox/*\x00", Name: one, Value: kv.Encode(stolen)},
		{Kind: "m/mailbox/*\x00", Name: []byte("\xff\xff\xff\xff\xff\xff\xff\xff"), Value: kv.Encode(a.messages(mailboxQueue)[0])},
	} {
		if err := r.store(forge(batches[0], fmt.Sprint(i), rec)); err == nil || mail.KindOf(err) == mail.Unavailable {
			t.Errorf("record %q of kind %q returned %v", rec.Name, rec.Kind, err)
		}
	}
	b.must(r.store(forge(batches[0], "valid", records.Record{Kind: "f/*", Value: []byte{0xa0}})))
}

// FuzzStageRecords checks that no record stops the node, and that a cancellation removes all of it.
func FuzzStageRecords(f *testing.F) {
	a, b := newFixture(f), newFixture(f)
	a.configure()
	a.fill()
	r := begin(a, b, "move")
	r.copyBodies()
	r.close()
	batches, _ := r.export("genuine")
	genuine, _ := decodeBatch(batches[0])
	for _, rec := range slices.CompactFunc(slices.Clone(genuine.Records), func(x, y records.Record) bool { return x.Kind == y.Kind }) {
		f.Add(rec.Kind, rec.Name, rec.Value)
	}
	before, n := b.lasting(), 0
	f.Fuzz(func(t *testing.T, kind string, name, value []byte) {
		b.TB = t
		if _, err := decodeBatch(value); err == nil {
			t.Error("a batch without a checksum was accepted")
		}
		n++
		ctx := t.Context()
		b.dst.StageRecords(ctx, r.ref, forge(batches[0], fmt.Sprint(n), records.Record{Kind: kind, Name: name, Value: value}))
		b.must(b.dst.repeat(ctx, records.Begin{Move: r.ref, Export: "none", Cluster: b.node.Identity().Cluster}))
		after := b.lasting()
		for _, state := range []map[string]string{before, after} {
			maps.DeleteFunc(state, func(key, _ string) bool { return hasPrefix(key, "Ti/") })
		}
		b.wantState(after, before)
	})
}

func FuzzReadChunks(f *testing.F) {
	f.Add(append(appendChunkHeader(nil, &records.Chunk{Body: Body{ID: 1, Size: 3}}), "abc"...))
	f.Fuzz(func(t *testing.T, stream []byte) {
		chunks, data, _ := readChunks(strings.NewReader(string(stream)))
		var again []byte
		for _, c := range chunks {
			n, _ := c.Len()
			again, data = append(appendChunkHeader(again, &c), data[:n]...), data[n:]
		}
		if len(data) > 0 || !strings.HasPrefix(string(stream), string(again)) {
			t.Errorf("the chunks %+v do not match the stream", chunks)
		}
	})
}
