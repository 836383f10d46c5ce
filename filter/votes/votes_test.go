package votes

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/filter/classifier"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// fixture is a state store with an index. A login "a.b" is a mailbox of the account a, and "p-a" a customer of the partner p.
type fixture struct {
	t     testing.TB
	db    *kv.Store
	now   mail.Time
	index Index
}

func newFixture(t testing.TB) *fixture {
	db, err := kv.Open("state", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	return &fixture{t: t, db: db, now: mail.At(time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC))}
}

func (fx *fixture) must(err error) {
	fx.t.Helper()
	if err != nil {
		fx.t.Fatal(err)
	}
}

func (fx *fixture) update(change func(kv.Tx) error) {
	fx.t.Helper()
	fx.now = fx.now.Add(time.Second)
	tx := fx.db.Begin()
	fx.must(change(tx))
	fx.must(tx.Commit())
}

func customerOf(login mail.Login) mail.Login {
	customer, _, _ := strings.Cut(string(login), ".")
	return mail.Login(customer)
}

func voterOf(customer mail.Login) Voter {
	if partner, _, ok := strings.Cut(string(customer), "-"); ok {
		return Voter{Partner: partner}
	}
	return Voter{Customer: customer}
}

// message returns the fingerprint of message n. No two are near duplicates.
func message(n int) (f classifier.CompactFingerprint) {
	base := uint32(100 * (n + 1))
	f.Subject, f.Links, f.Payload = base, base+1, base+2
	f.Opening[0], f.Opening[1] = base+3, base+4
	for i := range f.Text {
		f.Text[i] = base + 10 + uint32(i)
	}
	return f
}

func ballot(f classifier.CompactFingerprint, spam bool) Ballot {
	return Ballot{Fingerprint: f.Encode(), Spam: spam}
}

func (fx *fixture) cast(c Cast) {
	fx.t.Helper()
	fx.update(func(tx kv.Tx) error { return c.Apply(tx, fx.now, customerOf(c.Login)) })
}

func (fx *fixture) vote(n int, spam bool, logins ...mail.Login) {
	fx.t.Helper()
	for _, login := range logins {
		fx.cast(Cast{Login: login, Ballots: []Ballot{ballot(message(n), spam)}})
	}
}

func (fx *fixture) forget(login mail.Login) (n int) {
	fx.t.Helper()
	fx.update(func(tx kv.Tx) (err error) {
		n, err = Forget{Login: login}.Apply(tx, customerOf(login))
		return err
	})
	return n
}

func (fx *fixture) synced() *Index {
	fx.t.Helper()
	fx.must(fx.index.Sync(Reader{R: fx.db}, fx.now, voterOf))
	return &fx.index
}

func (fx *fixture) wantTally(when string, s Subject, want Tally) {
	fx.t.Helper()
	if got := fx.synced().Count(&s, fx.now, voterOf); got != want {
		fx.t.Errorf("%s: the tally is %+v, want %+v", when, got, want)
	}
}

func (fx *fixture) stored(customer mail.Login) int {
	fx.t.Helper()
	votes, err := Reader{R: fx.db}.Votes(customer)
	fx.must(err)
	return len(votes)
}

func TestAgreementNeedsAQuorumOnBothSides(t *testing.T) {
	for tally, want := range map[Tally]bool{
		{2, 0}: false, {3, 0}: true, {3, 2}: true, {3, 3}: false, {6, 3}: false, {7, 3}: true, {0, 5}: false,
	} {
		if tally.IsSpam() != want {
			t.Errorf("%+v is spam: %v, want %v", tally, !want, want)
		}
	}
}

func TestEachVoterCountsOnceWithTheLatestVote(t *testing.T) {
	fx := newFixture(t)
	s := Subject{Fingerprint: message(0)}
	fx.vote(0, true, "a", "a", "a.anna", "a.bram", "p-b", "p-c", "p-d")
	fx.vote(1, true, "e")
	fx.wantTally("one customer and one partner", s, Tally{Spam: 2})
	fx.vote(0, false, "a.anna")
	fx.wantTally("a mailbox changes its vote", s, Tally{Spam: 1, Wanted: 1})
	if n := fx.forget("a.anna"); n != 1 {
		t.Errorf("deleted %d votes of the mailbox, want 1", n)
	}
	fx.wantTally("the mailbox is forgotten", s, Tally{Spam: 2})
	if n := fx.forget("a"); n != 2 {
		t.Errorf("deleted %d votes of the account, want 2", n)
	}
	fx.wantTally("the account is forgotten", s, Tally{Spam: 1})
	fx.now = fx.now.Add(Lifetime)
	fx.wantTally("the votes have expired", s, Tally{})
}

func TestSpamVotesSpareTheAuthenticatedOriginalOfAnImitation(t *testing.T) {
	fx := newFixture(t)
	fx.vote(0, true, "a", "b", "c")
	otherLinks, otherPayload := message(0), message(0)
	otherLinks.Links++
	otherPayload.Payload++
	fx.wantTally("a copy", Subject{message(0), true}, Tally{Spam: 3})
	fx.wantTally("an unauthenticated variant", Subject{otherLinks, false}, Tally{Spam: 3})
	fx.wantTally("other links", Subject{otherLinks, true}, Tally{})
	fx.wantTally("the same template", Subject{otherPayload, true}, Tally{})
}

func TestOwnVotesApplyOnlyToTheirRecipient(t *testing.T) {
	fx := newFixture(t)
	fx.cast(Cast{Login: "a.anna", Personal: true, Ballots: []Ballot{ballot(message(0), true)}})
	fx.cast(Cast{Login: "a", Personal: true, Ballots: []Ballot{ballot(message(1), true)}})
	fx.vote(1, true, "a") // a later move to Junk leaves the report personal
	fx.vote(2, true, "a")
	fx.vote(3, false, "a.anna")
	formMessage := message(1)
	formMessage.Payload++
	for _, c := range []struct {
		message     classifier.CompactFingerprint
		holder      mail.Login
		spam, found bool
	}{
		{message(0), "a.anna", true, true}, {message(0), "a.bram", false, false}, {message(0), "a", false, false},
		{message(1), "a.bram", true, true}, {formMessage, "a", false, false},
		{message(2), "a", false, false},
		{message(3), "a.anna", false, true}, {message(3), "a.bram", false, false},
	} {
		spam, found := fx.synced().OwnVote(&Subject{Fingerprint: c.message}, fx.now, "a", c.holder)
		if spam != c.spam || found != c.found {
			t.Errorf("%+v: got spam=%v, found=%v", c, spam, found)
		}
	}
}

func TestNewsChangesOnlyWithAnAgreement(t *testing.T) {
	fx := newFixture(t)
	expect := func(when string, want uint64) {
		t.Helper()
		if got := fx.synced().News(); got != want {
			t.Errorf("%s: news is %d, want %d", when, got, want)
		}
	}
	fx.vote(0, true, "a", "b", "b.anna")
	expect("two voters", 0)
	fx.vote(0, true, "c")
	expect("three voters", 1)
	fx.vote(0, true, "c", "d")
	fx.forget("a")
	expect("the agreement lasts", 1)
	fx.forget("b")
	expect("it ends", 2)
}

func TestCatchingUpTalliesABoundedNumberOfVotes(t *testing.T) {
	fx := newFixture(t)
	for c := range 100 {
		var ballots []Ballot
		for i := range MaxBallots {
			variant := message(0)
			variant.Payload += uint32(i)
			ballots = append(ballots, ballot(variant, false)) // these never agree, which would end the checks
		}
		fx.cast(Cast{Login: mail.Login(fmt.Sprint("c", c)), Ballots: ballots})
	}
	tallied := 0
	fx.must(fx.index.Sync(Reader{R: fx.db}, fx.now, func(customer mail.Login) Voter {
		if tallied++; tallied > 4*maxCheckedVotes {
			t.Fatal("too many votes were tallied")
		}
		return voterOf(customer)
	}))
	if fx.index.News() == 0 {
		t.Error("the unchecked votes are no news")
	}
}

func TestStorageIsBounded(t *testing.T) {
	fx := newFixture(t)
	flood := func(login mail.Login, first, n int) {
		var ballots []Ballot
		for i := range n {
			ballots = append(ballots, ballot(message(first+i), true))
		}
		for batch := range slices.Chunk(ballots, MaxBallots) {
			fx.cast(Cast{Login: login, Ballots: batch})
		}
	}
	fx.vote(0, true, "a", "b")
	flood("a.anna", 1, MaxPerCustomer)
	fx.wantTally("a flood displaces only its own votes", Subject{Fingerprint: message(0)}, Tally{Spam: 1})

	fx.update(func(tx kv.Tx) error { // as if other customers had filled the cluster
		w, err := newWriter(tx)
		fx.must(err)
		w.totals.Votes = MaxTotal
		return w.flush()
	})
	flood("c", 1, 2*minPerCustomer)
	flood("a", 1000, 5)
	if a, c := fx.stored("a"), fx.stored("c"); a != MaxPerCustomer || c != minPerCustomer {
		t.Errorf("in a full cluster, the customers have %d and %d votes", a, c)
	}

	fx.now = fx.now.Add(Lifetime)
	fx.vote(0, true, "d", "d", "d")
	if n := fx.stored("a") + fx.stored("b") + fx.stored("c"); n != 0 {
		t.Errorf("%d expired votes are left", n)
	}
}

func TestAnInvalidCastChangesNothing(t *testing.T) {
	fx := newFixture(t)
	valid := ballot(message(0), true)
	for _, ballots := range [][]Ballot{{valid, {Fingerprint: []byte("text")}}, slices.Repeat([]Ballot{valid}, MaxBallots+1)} {
		fx.update(func(tx kv.Tx) error {
			if err := (Cast{Login: "a", Ballots: ballots}).Apply(tx, fx.now, "a"); mail.KindOf(err) != mail.Invalid {
				t.Errorf("%d ballots: %v", len(ballots), err)
			}
			return nil
		})
	}
	if n := fx.stored("a"); n != 0 {
		t.Errorf("%d votes were stored", n)
	}
}

func TestAnIndexThatFollowsChangesEqualsANewOne(t *testing.T) {
	const messages = 6
	fx, rng := newFixture(t), rand.New(rand.NewPCG(1, 1))
	logins := []mail.Login{"a", "a.anna", "b", "c", "d", "p-e", "p-f"}
	for step := range 2 * changeLogSize {
		login := logins[rng.IntN(len(logins))]
		if rng.IntN(20) == 0 {
			fx.forget(login)
		} else {
			b := ballot(message(rng.IntN(messages)), rng.IntN(4) > 0)
			b.Withdraw = rng.IntN(5) == 0
			fx.cast(Cast{Login: login, Ballots: []Ballot{b}})
		}
		fallsBehind := step > 300 && step < 400+changeLogSize
		if fallsBehind || rng.IntN(5) > 0 {
			continue
		}
		var fresh Index
		fx.must(fresh.load(Reader{R: fx.db}, 0))
		for n := range messages {
			s := Subject{Fingerprint: message(n)}
			fx.wantTally(fmt.Sprint("step ", step), s, fresh.Count(&s, fx.now, voterOf))
		}
		if x := &fx.index; x.live != fresh.live || x.removed > x.live {
			t.Fatalf("step %d: %d live and %d removed entries, want %d live", step, x.live, x.removed, fresh.live)
		}
	}
}

func TestCampaignsGroupNearDuplicates(t *testing.T) {
	fx := newFixture(t)
	variant := message(0)
	variant.Text[0]--
	fx.vote(0, true, "a", "b.anna")
	fx.vote(1, true, "a")
	fx.cast(Cast{Login: "c", Ballots: []Ballot{ballot(variant, true)}})
	describe := func(q Query) (out string) {
		campaigns, err := Reader{R: fx.db}.Campaigns(q, fx.now, voterOf)
		fx.must(err)
		for _, c := range campaigns {
			for _, r := range c.Reports {
				out += string(r.Login) + " "
			}
			out += fmt.Sprint(c.Tally)
		}
		return out
	}
	for want, q := range map[string]Query{
		"c b.anna a {3 0}a {1 0}": {},
		"c b.anna a {3 0}":        {Limit: 1},
		"b.anna c a {3 0}":        {Customer: "b"},
		"":                        {Customer: "d"},
		"a {1 0}":                 {Fingerprint: ballot(message(1), true).Fingerprint},
	} {
		if got := describe(q); got != want {
			t.Errorf("%+v: got %q, want %q", q, got, want)
		}
	}
}

// BenchmarkCount measures a message that nobody has reported, and one that 1,000 customers have, with MaxTotal votes.
func BenchmarkCount(b *testing.B) {
	const customers = 1000
	fx := newFixture(b)
	for c := range customers {
		ballots := []Ballot{ballot(message(0), true)}
		for i := 1; i < MaxTotal/customers; i++ {
			ballots = append(ballots, ballot(message(c*MaxTotal/customers+i), true))
		}
		fx.cast(Cast{Login: mail.Login(fmt.Sprint("c", c)), Ballots: ballots})
	}
	x := fx.synced()
	for name, n := range map[string]int{"unreported": MaxTotal, "campaign": 0} {
		b.Run(name, func(b *testing.B) {
			s := Subject{Fingerprint: message(n)}
			for b.Loop() {
				x.Count(&s, fx.now, voterOf)
			}
		})
	}
}
