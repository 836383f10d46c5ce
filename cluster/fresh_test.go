package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"bsmtpd/mail"
)

func TestAFollowerReadsWhatWasAnsweredElsewhere(t *testing.T) {
	s := newSeveral(t, 3, nil)
	for i := range 20 {
		l, f := s.leader(), s.followers()[0]
		login := mail.Login(fmt.Sprint("c", i))
		s.account(l, string(login))
		asked := l.Freshness()
		if err := f.CatchUp(t.Context()); err != nil {
			t.Fatal(err)
		}
		fresh := f.Freshness()
		if a, err := f.Directory().Account(login); a == nil {
			t.Fatalf("%s is not there: %v", login, err)
		}
		if stands := l.Freshness(); l.IsLeader() && (fresh.Index < asked.Index || fresh.Index > stands.Index || fresh.Age < 0 || stands.Age != 0) {
			t.Fatalf("the follower has %+v, and the leader had %+v and has %+v", fresh, asked, stands)
		}
	}
}

func TestANodeWithoutTheOthersSaysSoAndHowOldItIs(t *testing.T) {
	s := newSeveral(t, 3, nil)
	o := s.followers()[0]
	for _, other := range s.nodes {
		if other != o {
			other.Close()
		}
	}
	s.eventually("it misses them", func() error {
		if age, leader := o.Freshness().Age, o.Leader(); age < time.Second || leader != "" {
			return fmt.Errorf("age %s, %q leads", age, leader)
		}
		return nil
	})
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	err := o.CatchUp(ctx)
	if mail.KindOf(err) != mail.Unavailable || !strings.Contains(err.Error(), "no quorum") || errors.Is(err, context.DeadlineExceeded) {
		t.Error(err)
	}
}

func TestTheOnlyNodeWritesNothingInOrderToRead(t *testing.T) {
	s := newSeveral(t, 1, nil)
	o := s.leader()
	before := o.raft.LastIndex()
	for range 100 {
		if err := o.CatchUp(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if now := o.raft.LastIndex(); now > before+5 { // its steward may say something
		t.Errorf("%d entries were written", now-before)
	}
}

// A node's disk is slow, and its rows fall behind. Its senders are told to come again,
// and do, again and again: of what they send one message may be kept twice, and not one
// for each try.
func TestANodeThatIsBehindDoesNotKeepAMessageForEachTry(t *testing.T) {
	s := newSeveral(t, 3, nil)
	s.account(s.leader(), "jansen")
	slow := s.followers()[0]
	s.off(slow)
	s.tweak = func(o *Options) { o.ApplyTimeout = time.Second } // the others have time on any machine
	s.start(slow)
	slow.turn <- struct{}{} // no entry is applied
	for range 8 {
		if _, err := slow.mail(t.Context(), "again", "jansen"); mail.KindOf(err) != mail.Unavailable {
			t.Fatal(err)
		}
	}
	if err := slow.Behind(); err == nil {
		t.Error("it still invites senders")
	}
	<-slow.turn
	s.eventually("it takes mail again", func() error {
		_, err := slow.mail(t.Context(), "at last", "jansen")
		return err
	})
	s.equal()
	var err error
	kept := 0
	for range slow.Spool().Messages("account/jansen", 0, &err) {
		kept++
	}
	if err != nil || kept > 3 { // one more may be on its way when the first is found out
		t.Errorf("%d messages are kept of 8 tries with one and one with another: %v", kept, err)
	}
}
