package learned

import (
	"fmt"
	"math"
	"slices"
	"testing"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

func (fx *fixture) learnSenders(c LearnSenders) {
	fx.t.Helper()
	fx.must(fx.update(func(tx kv.Tx) error { return c.Apply(tx, fx.now, ownsAll) }))
}

// vote casts n votes on shop.example for each account.
func (fx *fixture) vote(n int, kind VoteKind, logins ...mail.Login) {
	for _, login := range logins {
		fx.learnSenders(LearnSenders{Votes: slices.Repeat([]Vote{{Domain: "shop.example", Login: login, Kind: kind}}, n)})
	}
}

func (fx *fixture) wantReputation(login mail.Login, want float64) {
	fx.t.Helper()
	rep, err := fx.reader().Reputation("shop.example")
	fx.must(err)
	if got := rep.For(login, 0, fx.now); math.Abs(got-want) > 0.02 || len(rep.Opinions) > maxOpinions {
		fx.t.Errorf("the reputation for %s is %.2f, want %.2f: %+v", login, got, want, rep)
	}
}

func TestAGoodReputationTakesWeeksAndSeveralAccounts(t *testing.T) {
	fx := newFixture(t)
	fx.vote(1000, SeenHam, "a")
	fx.wantReputation("a", -0.1)
	fx.wantReputation("z", 0)
	for range establishedDays {
		fx.advance(day)
		fx.vote(5, SeenHam, "a", "b", "c")
	}
	fx.wantReputation("z", -0.75)
	fx.vote(1000, SeenSpam, "x", "y")
	fx.wantReputation("z", 0)
}

func TestABadReputationDecaysAndExpires(t *testing.T) {
	fx := newFixture(t)
	for i := range 2 * maxOpinions {
		fx.vote(1, SeenSpam, mail.Login(fmt.Sprint("a", i)))
	}
	fx.wantReputation("z", 16.0/26)
	fx.advance(44 * day)
	fx.wantReputation("z", 8.0/18)
	kept := fx.prune(100)
	fx.advance(reputationDays * day)
	fx.wantReputation("z", 0)
	pruned := fx.prune(100)
	if sizes, _ := fx.reader().Sizes(); kept != 0 || pruned != 1 || sizes.Reputations != 0 {
		t.Errorf("pruned %d and then %d records, leaving %+v", kept, pruned, sizes)
	}
}

func TestTrainingCountsOnceAndCanBeUndone(t *testing.T) {
	fx := newFixture(t)
	fx.vote(100, TrainedSpam, "a")
	fx.wantReputation("a", 0.5)
	fx.wantReputation("b", 0)
	fx.vote(1, UndoSpam, "a")
	fx.wantReputation("a", 0)
	fx.vote(5, SeenSpam, "a")
	fx.vote(1, TrainedHam, "a")
	fx.wantReputation("a", -0.5)
	fx.vote(1, TrainedSpam, sharedLogin)
	fx.wantReputation("b", 0.5)
}

func TestOneAccountCannotDamageAReputationForOthers(t *testing.T) {
	fx := newFixture(t)
	fx.vote(1, SeenHam, "a", "b")
	fx.vote(1, TrainedSpam, "x")
	fx.wantReputation("a", 0)
	fx.wantReputation("z", 0)
	fx.wantReputation("x", 0.32)
	fx.vote(1, TrainedSpam, "y", "w", "v")
	fx.wantReputation("z", 0.71)
	fx.vote(1, TrainedHam, "a")
	fx.wantReputation("a", 0)
}

func TestANewAccountDoesNotInheritTheVotesOfItsLogin(t *testing.T) {
	const first, second, now = mail.Time(1000), mail.Time(2000), mail.Time(3000)
	rep, _ := Reputation{}.With(Vote{Domain: "shop.example", Login: "a", Created: first, Kind: TrainedSpam}, now)
	if before, after := rep.For("a", first, now), rep.For("a", second, now); before != 0.5 || after != 0 {
		t.Errorf("the reputation is %.2f for the account that voted, and %.2f for its successor", before, after)
	}
}

func TestCorrespondentsAreBoundedAndExpire(t *testing.T) {
	fx := newFixture(t)
	id := func(n int) CorrespondentID { return CorrespondentID(n * correspondentBuckets) }
	want := func(login mail.Login, n int, want bool) {
		t.Helper()
		if got, _, err := fx.reader().Correspondent(login, id(n), fx.now); got != want || err != nil {
			t.Errorf("correspondent %d of %s: got %v, %v", n, login, got, err)
		}
	}
	var c LearnSenders
	for n := range maxBucketEntries + 1 {
		c.Correspondents = append(c.Correspondents, CorrespondentUpdate{Login: "a", ID: id(n)})
	}
	c.Correspondents = append(c.Correspondents, CorrespondentUpdate{Login: "a", ID: id(2), Forget: true})
	fx.learnSenders(c)
	fx.advance((correspondentDays - 1) * day)
	fx.prune(100)
	want("a", 0, false)
	want("a", 1, true)
	want("a", 2, false)
	want("b", 1, false)
	fx.advance(day)
	want("a", 1, false)
	if fx.prune(100); fx.countRecords() != 0 {
		t.Errorf("%d records remain", fx.countRecords())
	}
}
