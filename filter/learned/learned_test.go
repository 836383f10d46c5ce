package learned

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/test/tier"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// monday is the start time of the tests.
var monday = mail.At(time.Date(2026, 1, 5, 8, 0, 0, 0, time.UTC))

// fixture is an in-memory state store with a manual clock.
type fixture struct {
	t   testing.TB
	db  *kv.Store
	now mail.Time
}

func newFixture(t testing.TB) *fixture {
	db, err := kv.Open("state", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	return &fixture{t, db, monday}
}

func (fx *fixture) reader() Reader                  { return Reader{fx.db} }
func (fx *fixture) advance(d time.Duration)         { fx.now = fx.now.Add(d) }
func (fx *fixture) must(err error)                  { fx.t.Helper(); must(fx.t, err) }
func ownsAll(mail.Login, mail.Domain) (bool, error) { return true, nil }

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// update applies one command atomically.
func (fx *fixture) update(apply func(kv.Tx) error) error {
	fx.t.Helper()
	tx := fx.db.Begin()
	overlay := kv.NewOverlay(tx)
	err := apply(overlay)
	if err == nil {
		err = overlay.Apply()
	}
	if err != nil {
		fx.must(tx.Discard())
		return err
	}
	return tx.Commit()
}

func (fx *fixture) learn(c Learn) {
	fx.t.Helper()
	fx.must(fx.update(func(tx kv.Tx) error { return c.Apply(tx, fx.now, ownsAll) }))
}

// changeRecipients changes the recipients of jansen.example.
func (fx *fixture) changeRecipients(c ChangeRecipients) (res ChangeResult, err error) {
	fx.t.Helper()
	c.Domain, c.By = "jansen.example", "op"
	err = fx.update(func(tx kv.Tx) (err error) { res, err = c.Apply(tx, fx.now, "jansen"); return err })
	return res, err
}

// prune deletes all expired records in batches and returns their number.
func (fx *fixture) prune(scanLimit int) (n int) {
	fx.t.Helper()
	for after := []byte(nil); ; {
		expired, last, err := fx.reader().ExpiredKeys(after, fx.now, scanLimit)
		fx.must(err)
		if len(expired) > 0 {
			fx.must(fx.update(func(tx kv.Tx) error {
				deleted, err := Expire{Keys: expired}.Apply(tx, fx.now)
				n += deleted
				return err
			}))
		}
		if after = last; last == nil {
			return n
		}
	}
}

// countRecords returns the number of this package's records.
func (fx *fixture) countRecords() (n int) {
	var err error
	for range fx.db.Scan([]byte(Prefix), kv.PrefixEnd([]byte(Prefix)), &err) {
		n++
	}
	fx.must(err)
	return n
}

// greylist decides and records one delivery attempt, as a node would.
func (fx *fixture) greylist(login mail.Login, sender SenderKey) GreylistResult {
	fx.t.Helper()
	m, err := fx.reader().GreylistEntry(login, sender, fx.now)
	fx.must(err)
	res := Greylist(fx.now, m)
	if res.Changed {
		fx.learn(Learn{Greylist: []GreylistUpdate{{login, sender, res.Entry}}})
	}
	return res
}

func TestNewSenderPassesAfterDelayAndStaysKnown(t *testing.T) {
	fx := newFixture(t)
	net := SenderKeyOf("", netip.MustParseAddr("192.0.2.17"))
	if res := fx.greylist("jansen", net); res.Pass || res.RetryAt != fx.now.Add(GreylistDelay) {
		t.Fatalf("the first attempt: %+v", res)
	}
	fx.advance(4 * time.Minute)
	if res := fx.greylist("jansen", net); res.Pass || res.RetryAt != monday.Add(GreylistDelay) {
		t.Fatalf("too early: %+v", res)
	}
	fx.advance(time.Minute)
	if res := fx.greylist("jansen", SenderKeyOf("", netip.MustParseAddr("192.0.2.99"))); !res.Pass || res.Entry.FirstSeen != monday {
		t.Fatalf("another address in the same network, after five minutes: %+v", res)
	}
	for range 4 { // each message extends the lifetime
		fx.advance(59 * 24 * time.Hour)
		if fx.prune(1); !fx.greylist("jansen", net).Pass {
			t.Fatalf("forgotten after %v", fx.now.Sub(monday))
		}
	}
	if fx.greylist("devries", net).Pass {
		t.Error("a network is known to an account that had no mail of it")
	}
	fx.advance(GreylistTTL)
	if fx.greylist("jansen", net).Pass {
		t.Error("still known after 60 days without mail")
	}
}

func TestADomainThatPassedAnywhereIsNotDelayed(t *testing.T) {
	fx := newFixture(t)
	fx.greylist("jansen", "bank.example")
	fx.advance(6 * time.Minute)
	fx.greylist("jansen", "bank.example")
	if res := fx.greylist("devries", "bank.example"); !res.Pass || res.Entry.FirstSeen != monday {
		t.Errorf("%+v", res)
	}
}

func TestLateRetryRestartsGreylisting(t *testing.T) {
	fx := newFixture(t)
	fx.greylist("jansen", "slow.example")
	fx.advance(GreylistRetryWindow)
	if fx.greylist("jansen", "slow.example").Pass {
		t.Error("passed more than a day later")
	}
	fx.advance(24 * time.Hour)
	if !fx.greylist("jansen", "slow.example").Pass {
		t.Error("a daily report did not pass on the second day")
	}
}

// Two nodes' entries for a sender merge to the same result in either order.
func TestTheOrderOfNodesDoesNotMatter(t *testing.T) {
	a, b := GreylistEntry{FirstSeen: 100, LastSeen: 500, PassedAt: 500}, GreylistEntry{FirstSeen: 90, LastSeen: 90}
	if a.Merge(b) != b.Merge(a) || a.Merge(b) != (GreylistEntry{90, 500, 500}) {
		t.Errorf("%+v and %+v", a.Merge(b), b.Merge(a))
	}
	old := GreylistEntry{FirstSeen: 100, LastSeen: 100}
	late := GreylistEntry{FirstSeen: old.Expiry() + 1, LastSeen: old.Expiry() + 1}
	if old.Merge(late) != late || late.Merge(old) != late {
		t.Errorf("%+v and %+v", old.Merge(late), late.Merge(old))
	}
}

func (fx *fixture) recordStatus(local string, s Status, reply string) {
	fx.t.Helper()
	fx.learn(Learn{Recipients: []RecipientUpdate{{"jansen", "jansen.example", local, Verification{s, fx.now, fx.now, reply}}}})
}

func (fx *fixture) recipient(a mail.Address) Recipient {
	fx.t.Helper()
	r, err := fx.reader().Recipient("jansen", a, fx.now)
	fx.must(err)
	return r
}

func TestUnknownRecipientExpiresAfterEightHours(t *testing.T) {
	fx := newFixture(t)
	fx.recordStatus("piet", Unknown, "550 5.1.1 no piet here")
	if r := fx.recipient(`"Piet"@jansen.example`); r.Status() != Unknown || r.Verification.ReplyText != "550 5.1.1 no piet here" || r.Verification.Since != monday {
		t.Errorf("%+v", r)
	}
	if r := fx.recipient("piet+news@jansen.example"); r.Status() != Unverified {
		t.Errorf("what a plus sign means is the customer's business: %+v", r)
	}
	fx.advance(UnknownTTL)
	if r := fx.recipient("piet@jansen.example"); r.Status() != Unverified {
		t.Errorf("%+v", r)
	}
	fx.recordStatus("piet", Known, "")
	fx.advance(KnownTTL - 1)
	if r := fx.recipient("piet@jansen.example"); r.Status() != Known {
		t.Errorf("%+v", r)
	}
}

func TestCatchAllServerIsCachedForHours(t *testing.T) {
	fx := newFixture(t)
	record := func(h Behavior) {
		fx.learn(Learn{Servers: []ServerUpdate{{"jansen", "jansen.example", ServerBehavior{h, fx.now, fx.now, ""}}}})
	}
	record(CatchAll)
	if h := fx.recipient("a@jansen.example").Domain.Server.Behavior; h != CatchAll {
		t.Error(h)
	}
	fx.advance(CatchAllTTL)
	if h := fx.recipient("a@jansen.example").Domain.Server.Behavior; h != Verifies {
		t.Error(h)
	}
	record(Unavailable)
	record(Verifies)
	if n := fx.countRecords(); n != 0 {
		t.Errorf("%d rows say that there is nothing to say", n)
	}
}

func TestCustomerResetsVerifications(t *testing.T) {
	fx := newFixture(t)
	fx.recordStatus("piet", Unknown, "")
	fx.recordStatus("klaas", Unknown, "")
	if res, err := fx.changeRecipients(ChangeRecipients{Forget: []string{"piet", "nobody"}}); err != nil || res.Forgotten != 1 {
		t.Fatal(res, err)
	}
	if p, k := fx.recipient("piet@jansen.example"), fx.recipient("klaas@jansen.example"); p.Status() != Unverified || k.Status() != Unknown {
		t.Errorf("%+v %+v", p, k)
	}
	if _, err := fx.changeRecipients(ChangeRecipients{ForgetAll: true}); err != nil {
		t.Fatal(err)
	}
	if k := fx.recipient("klaas@jansen.example"); k.Status() != Unverified {
		t.Errorf("%+v", k)
	}
	fx.advance(time.Second)
	fx.recordStatus("klaas", Unknown, "")
	if k := fx.recipient("klaas@jansen.example"); k.Status() != Unknown {
		t.Errorf("heard after the reset: %+v", k)
	}
}

func TestAListOutweighsTheServer(t *testing.T) {
	fx := newFixture(t)
	fx.recordStatus("piet", Unknown, "")
	var long []string
	for i := range 5000 {
		long = append(long, fmt.Sprintf("user%d", i*7%5000))
	}
	if res, err := fx.changeRecipients(ChangeRecipients{Replace: true, Add: append(long, "piet", "piet")}); err != nil || res.Listed != 5001 {
		t.Fatal(res, err)
	}
	for _, a := range []mail.Address{"piet", "user0", "user4999", "user77"} {
		if r := fx.recipient(a + "@jansen.example"); r.Status() != Known || !r.Listed {
			t.Errorf("%s: %+v", a, r)
		}
	}
	if r := fx.recipient("user@jansen.example"); r.Listed {
		t.Errorf("a part of a name is listed")
	}
	if res, err := fx.changeRecipients(ChangeRecipients{Remove: []string{"user77", "nobody"}, Add: []string{"a", "zz", "user78x", "user78"}}); err != nil || res != (ChangeResult{Added: 3, Removed: 1, Listed: 5003}) {
		t.Error(res, err)
	}
	if d := fx.recipient("x@jansen.example").Domain.List; d.Addresses != 5003 || d.By != "op" {
		t.Errorf("%+v", d)
	}
	if _, err := fx.changeRecipients(ChangeRecipients{Replace: true}); err != nil || fx.recipient("user0@jansen.example").Listed {
		t.Error("the list is not gone", err)
	}
	if s, _ := fx.reader().Sizes(); s.Listed != 0 {
		t.Errorf("%+v", s)
	}
}

// Under random additions and removals, the list behaves like a set.
func TestAListIsASet(t *testing.T) {
	tier.NoRace(t)
	fx := newFixture(t)
	rng, model := newRand(t), map[string]bool{}
	for range 300 {
		var c ChangeRecipients
		for range rng.IntN(40) {
			c.Add = append(c.Add, fmt.Sprint("name", rng.IntN(500)))
		}
		for range rng.IntN(40) {
			c.Remove = append(c.Remove, fmt.Sprint("name", rng.IntN(500)))
		}
		res, err := fx.changeRecipients(c)
		fx.must(err)
		for _, l := range c.Add {
			model[l] = true
		}
		for _, l := range c.Remove {
			delete(model, l)
		}
		if res.Listed != len(model) {
			t.Fatalf("%d are listed; there must be %d", res.Listed, len(model))
		}
	}
	for i := range 500 {
		local := fmt.Sprint("name", i)
		if listed := fx.recipient(mail.Address(local + "@jansen.example")).Listed; listed != model[local] {
			t.Errorf("%s: %v", local, listed)
		}
	}
}

func TestHarvestingIsDetected(t *testing.T) {
	fx := newFixture(t)
	net := Network(netip.MustParseAddr("2001:db8:1:2:3::4"))
	isHarvesting := func(known, unknown uint32) bool {
		fx.learn(Learn{Harvest: []HarvestUpdate{{Key: net.String(), Known: known, Unknown: unknown}}})
		v, err := fx.reader().NetworkHarvest(net)
		fx.must(err)
		return v.Exceeds(fx.now, HarvestNetworkThreshold)
	}
	if isHarvesting(0, 9) {
		t.Error("held after nine")
	}
	if !isHarvesting(0, 1) {
		t.Error("not held after ten")
	}
	if isHarvesting(100, 0) {
		t.Error("a newsletter with some old addresses is held")
	}
	if !isHarvesting(0, 45) {
		t.Error("not held with more than one unknown for two known")
	}
	fx.advance(HarvestWindow + HarvestWindow/2)
	if v, _ := fx.reader().NetworkHarvest(net); !v.Exceeds(fx.now, HarvestNetworkThreshold) {
		t.Error("half of the last hour is forgotten at once")
	}
	fx.advance(HarvestWindow / 2)
	if v, _ := fx.reader().NetworkHarvest(net); v.Exceeds(fx.now, HarvestNetworkThreshold) {
		t.Error("held after two hours")
	}
}

func TestExpiredRecordsArePrunedInBatches(t *testing.T) {
	fx := newFixture(t)
	fx.recordStatus("piet", Unknown, "")
	fx.recordStatus("klaas", Known, "")
	fx.greylist("jansen", "192.0.2.0/24")
	fx.greylist("jansen", "bank.example")
	fx.learn(Learn{Harvest: []HarvestUpdate{{Key: "192.0.2.0/24", Unknown: 1}}, Samples: []Sample{{Login: "jansen", Tokens: []uint64{1, 2}}, {Login: "jansen", Tokens: []uint64{2}}}})
	fx.advance(6 * time.Minute)
	fx.greylist("jansen", "bank.example")
	if n := fx.prune(1); n != 0 {
		t.Errorf("%d rows left before their time", n)
	}
	fx.advance(GreylistRetryWindow)
	if n := fx.prune(3); n != 4 { // piet, the network's greylist entry and harvest counter, and the bank's per-account entry
		t.Errorf("%d rows left after a day; expected 4", n)
	}
	if s, _ := fx.reader().Sizes(); s != (Sizes{Greylist: 1, Verifications: 1, Tokens: 2 + 2}) {
		t.Errorf("%+v", s)
	}
	fx.advance(tokenTTLDays * day)
	fx.prune(2)
	if s, _ := fx.reader().Sizes(); s != (Sizes{}) {
		t.Errorf("%+v", s)
	}
}

func TestDeleteAccountRemovesAllRecords(t *testing.T) {
	fx := newFixture(t)
	_, err := fx.changeRecipients(ChangeRecipients{Replace: true, Add: []string{"piet"}})
	fx.must(err)
	fx.recordStatus("klaas", Known, "")
	fx.greylist("jansen", "192.0.2.0/24")
	fx.learn(Learn{Samples: []Sample{{Login: "jansen", Tokens: []uint64{1}}, {Login: "jansen2", Tokens: []uint64{1}}}})
	remove := func(tx kv.Tx) error {
		if err := DeleteDomain(tx, fx.now, "jansen", "jansen.example"); err != nil {
			return err
		}
		return DeleteAccount(tx, "jansen")
	}
	fx.must(fx.update(remove))
	// jansen2's token, marker, vocabulary and change; Sizes; and the tombstone until the next pass
	if n := fx.prune(2); n < 6 || fx.countRecords() != 5+1 {
		t.Errorf("%d rows left, and %d are there", n, fx.countRecords())
	}
	if fx.prune(100); fx.countRecords() != 5 {
		t.Errorf("%d rows are there", fx.countRecords())
	}

	// The login is reused before all of its records have expired.
	fx.recordStatus("klaas", Known, "")
	fx.must(fx.update(remove))
	fx.must(fx.update(func(tx kv.Tx) error { return PurgeDeletedAccount(tx, fx.now, "jansen") }))
	if fx.countRecords() != 5 {
		t.Errorf("%d rows are there", fx.countRecords())
	}
}

// train applies a training sample for the account jansen.
func (fx *fixture) train(tokens []uint64, spam, undo bool) error {
	fx.t.Helper()
	return fx.update(func(tx kv.Tx) error {
		return (&Learn{Samples: []Sample{{Login: "jansen", Tokens: tokens, Spam: spam, Undo: undo}}}).Apply(tx, fx.now, ownsAll)
	})
}

func TestSampleCountsOnceWithLatestLabel(t *testing.T) {
	fx := newFixture(t)
	order, other := []uint64{1, 10, 20}, []uint64{1, 10, 30}
	wantCounts := func(when string, want ...Token) {
		t.Helper()
		var c TokenCache
		fx.must(c.Sync(fx.reader(), "jansen"))
		for _, tok := range want {
			if spam, ham := c.Count(tok.Feature); spam != tok.Spam || ham != tok.Ham {
				t.Errorf("%s: word %d has %d, %d; expected %+v", when, tok.Feature, spam, ham, tok)
			}
		}
	}
	wantNotFound := func(err error) {
		t.Helper()
		if mail.KindOf(err) != mail.NotFound {
			t.Errorf("what was not taught is taken back: %v", err)
		}
	}
	fx.must(fx.train(other, false, false))
	wantNotFound(fx.train(order, true, true))
	wantNotFound(fx.train(other, true, true))
	wantCounts("nothing was taught as spam", Token{1, 0, 1}, Token{10, 0, 1}, Token{20, 0, 0})
	for range 3 {
		fx.must(fx.train(order, true, false))
	}
	wantCounts("three times spam", Token{1, 1, 1}, Token{10, 1, 1}, Token{20, 1, 0})
	fx.must(fx.train(order, false, false))
	wantCounts("no, it was wanted", Token{1, 0, 2}, Token{10, 0, 2}, Token{20, 0, 1})
	wantNotFound(fx.train(order, true, true))
	fx.must(fx.train(order, false, true))
	wantNotFound(fx.train(order, false, true))
	wantCounts("taken back", Token{1, 0, 1}, Token{10, 0, 1}, Token{20, 0, 0}, Token{30, 0, 1})

	// Training the same message again restarts its lifetime.
	fx.must(fx.train(order, true, false))
	fx.advance((singletonTTLDays - 1) * day)
	fx.must(fx.train(order, true, false))
	fx.advance((singletonTTLDays - 1) * day)
	fx.prune(100)
	wantCounts("said again", Token{1, 1, 1}, Token{20, 1, 0}, Token{30, 0, 0})
	fx.must(fx.train(order, true, true))
	wantCounts("taken back in time", Token{1, 0, 1}, Token{10, 0, 1}, Token{20, 0, 0})

	// An expired sample counts as new, whether or not its records have been deleted.
	fx.must(fx.train(order, true, false))
	fx.advance(singletonTTLDays * day)
	wantNotFound(fx.train(order, true, true))
	fx.must(fx.train(order, true, false))
	wantCounts("forgotten and taught", Token{20, 1, 0})
}

func TestSamplesCountOnceWhenVocabularyIsFull(t *testing.T) {
	tier.NoRace(t)
	fx := newFixture(t)
	tokens := func(from int) (out []uint64) {
		for i := range MaxTokenBatch {
			out = append(out, uint64(from*MaxTokenBatch+i))
		}
		return out
	}
	for i := range MaxAccountTokens / MaxTokenBatch {
		fx.must(fx.train(tokens(i), true, false))
	}
	v, err := fx.reader().Vocabulary("jansen")
	if fx.must(err); v.Tokens != MaxAccountTokens*9/10 {
		t.Errorf("%d words; a tenth of %d must be left", v.Tokens, MaxAccountTokens)
	}
	for range 2 {
		fx.must(fx.train([]uint64{1, 1 << 60}, true, false)) // only the first token is in the vocabulary
	}
	var c TokenCache
	fx.must(c.Sync(fx.reader(), "jansen"))
	if spam, _ := c.Count(1); spam != 2 {
		t.Errorf("word 1 counts %d times; it is in 2 messages", spam)
	}
	for i := v.Tokens + 1; i < MaxAccountTokens && err == nil; i++ {
		err = fx.train([]uint64{2, uint64(i) << 32}, true, false)
	}
	fx.must(err)
	if err := fx.train([]uint64{3}, true, false); mail.KindOf(err) != mail.Limit {
		t.Errorf("one more than can be remembered: %v", err)
	}
	fx.must(fx.train([]uint64{1, 1 << 60}, false, false)) // an existing sample can still be relabeled
}

// After any sequence of training, relabeling and undoing, the token counts are the sums over the current labels.
func TestTokenCacheStaysInSync(t *testing.T) {
	fx := newFixture(t)
	rng, model := newRand(t), map[uint64]Token{}
	var current, lagging TokenCache
	checkCache := func(c *TokenCache) {
		t.Helper()
		fx.must(c.Sync(fx.reader(), "jansen"))
		for f := range uint64(3000) {
			if spam, ham := c.Count(f); spam != model[f].Spam || ham != model[f].Ham {
				t.Fatalf("word %d: %d, %d; expected %+v", f, spam, ham, model[f])
			}
		}
	}
	messages, labels := make([][]uint64, 60), make([]string, 60)
	for i := range messages {
		messages[i] = []uint64{uint64(3000 + i)} // makes each message unique
		for range rng.IntN(100) {
			messages[i] = append(messages[i], rng.Uint64N(3000))
		}
	}
	for i := range 300 {
		m := rng.IntN(len(messages))
		label := [...]string{"spam", "ham"}[rng.IntN(2)]
		undo := rng.IntN(3) == 0
		if err := fx.train(messages[m], label == "spam", undo); (err != nil) != (undo && labels[m] != label) {
			t.Fatalf("%s, back %v, after %q: %v", label, undo, labels[m], err)
		} else if err == nil {
			labels[m] = label
			if undo {
				labels[m] = ""
			}
		}
		clear(model)
		for m, label := range labels {
			for _, f := range messages[m] {
				switch h := model[f]; label {
				case "spam":
					model[f] = Token{f, h.Spam + 1, h.Ham}
				case "ham":
					model[f] = Token{f, h.Spam, h.Ham + 1}
				}
			}
		}
		if checkCache(&current); i%40 == 0 {
			checkCache(&lagging)
		}
	}
	samples := 0
	for _, label := range labels {
		if label != "" {
			samples++
		}
	}
	if v, err := fx.reader().Vocabulary("jansen"); err != nil || v.Tokens != len(model)+samples {
		t.Error(v, err, len(model), samples)
	}
	fx.advance(singletonTTLDays * day)
	fx.prune(50)
	for f, h := range model {
		if h.Spam+h.Ham == 1 {
			delete(model, f)
		}
	}
	checkCache(&current)
	checkCache(&lagging)
}

func TestUpdatesForUnknownAccountsAreIgnored(t *testing.T) {
	fx := newFixture(t)
	c := Learn{Greylist: []GreylistUpdate{{"gone", "192.0.2.0/24", GreylistEntry{FirstSeen: 1, LastSeen: 1}}}, Recipients: []RecipientUpdate{{Login: "gone", Domain: "x.example", Local: "a"}},
		Samples: []Sample{{Login: "gone", Tokens: []uint64{1}}}, Harvest: []HarvestUpdate{{Login: "gone", Key: "x.example", Unknown: 1}}}
	fx.must(fx.update(func(tx kv.Tx) error {
		return c.Apply(tx, fx.now, func(mail.Login, mail.Domain) (bool, error) { return false, nil })
	}))
	if fx.countRecords() != 0 {
		t.Errorf("%d rows", fx.countRecords())
	}
}

func TestDowngradeDeletesEverything(t *testing.T) {
	fx := newFixture(t)
	for i := range 30 {
		fx.greylist("jansen", SenderKey(fmt.Sprintf("192.0.%d.0/24", i)))
	}
	var steps []int
	for fx.countRecords() > 0 {
		fx.must(fx.update(func(tx kv.Tx) error {
			n, err := DeleteAll(tx, 20)
			steps = append(steps, n)
			return err
		}))
	}
	if !slices.Equal(steps, []int{20, 11}) {
		t.Error(steps)
	}
}
