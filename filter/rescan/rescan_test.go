package rescan

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/directory"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// fixture runs a Rescanner on a real spool. It is the Rescanner's Cluster and Filter.
type fixture struct {
	t  *testing.T
	db *kv.Store
	r  *Rescanner

	mu         sync.Mutex // guards the fields below
	lastIndex  uint64
	news       map[mail.Login]uint64
	signatures string
	verdicts   map[mail.ID]spool.RescanVerdict
	scanErr    error
	spamScans  map[mail.ID]int
	virusScans map[mail.ID]int
	commands   int
	notices    int
}

func runFixture(t *testing.T, test func(*fixture)) {
	synctest.Test(t, func(t *testing.T) {
		db, err := kv.Open("state", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 4 << 20})
		if err != nil {
			t.Fatal(err)
		}
		defer db.Close()
		fx := &fixture{t: t, db: db, news: map[mail.Login]uint64{}, signatures: "1", verdicts: map[mail.ID]spool.RescanVerdict{},
			spamScans: map[mail.ID]int{}, virusScans: map[mail.ID]int{}}
		notice := func(*spool.Message, string, bool) (spool.Enqueue, []byte, error) {
			return spool.Enqueue{}, []byte("a notice"), nil
		}
		fx.r = New(Deps{Cluster: fx, Filter: fx, VirusNotice: notice, Log: slog.New(slog.DiscardHandler), Metrics: metric.New()})
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() { fx.r.Run(ctx) })
		defer wg.Wait()
		defer cancel()
		test(fx)
	})
}

func (fx *fixture) Spool() spool.Reader         { return spool.Reader{R: fx.db} }
func (fx *fixture) Folders() folders.Reader     { return folders.Reader{R: fx.db} }
func (fx *fixture) Directory() directory.Reader { return directory.Reader{R: fx.db} }
func (fx *fixture) Now() mail.Time              { return mail.At(time.Now()) }

func (fx *fixture) locked(f func()) {
	fx.mu.Lock()
	defer fx.mu.Unlock()
	f()
}

func (fx *fixture) RecordRescan(_ context.Context, c spool.ChangeVerdict, _ string, _ spool.Enqueue, notice []byte) error {
	return fx.apply(func(txn *spool.Txn) error {
		fx.commands++
		_, err := c.Apply(txn, func(h *spool.Hold) bool { return h == nil })
		if err == nil && notice != nil {
			fx.notices++
		}
		return err
	})
}

func (fx *fixture) SpamNews(login mail.Login) (n policy.SpamNews, _ error) {
	fx.locked(func() { n = policy.SpamNews{ProviderTraining: fx.news[""], AccountTraining: fx.news[login]} })
	return n, nil
}

func (fx *fixture) VirusSignatures(context.Context) (version string, _ error) {
	fx.locked(func() { version = fx.signatures })
	return version, nil
}

func (fx *fixture) RescanSpam(_ context.Context, m *spool.Message) (c spool.ChangeVerdict, err error) {
	fx.locked(func() {
		fx.spamScans[m.ID]++
		if err = fx.scanErr; fx.verdicts[m.ID] == spool.FoundSpam && !m.IsTaggedByRescan() {
			c = spool.ChangeVerdict{Item: itemOf(m), Verdict: spool.FoundSpam, PrependHeaders: policy.SpamFlag}
		}
	})
	return c, err
}

func (fx *fixture) RescanVirus(_ context.Context, m *spool.Message) (c spool.ChangeVerdict, err error) {
	fx.locked(func() {
		fx.virusScans[m.ID]++
		if err = fx.scanErr; fx.verdicts[m.ID] == spool.FoundVirus {
			c = spool.ChangeVerdict{Item: itemOf(m), Verdict: spool.FoundVirus, Virus: "Eicar"}
		} else if m.Hold.IsForVirus() {
			c.Verdict = spool.FoundClean
		}
	})
	return c, err
}

func itemOf(m *spool.Message) spool.Item { return spool.Item{Queue: m.Queue, ID: m.ID} }

// apply runs a command's transaction.
func (fx *fixture) apply(do func(*spool.Txn) error) error {
	fx.mu.Lock()
	defer fx.mu.Unlock()
	tx := fx.db.Begin()
	err := do(&spool.Txn{Tx: tx, Now: fx.Now(), Settings: spool.DefaultSettings(), Protocol: spool.RescanVersion,
		NewID:  func() mail.ID { fx.lastIndex++; return mail.NewID(fx.lastIndex, 0) },
		Charge: func(spool.QueueName, int64) (spool.TargetResult, error) { return spool.TargetResult{}, nil }})
	if err != nil {
		tx.Discard()
		return err
	}
	return tx.Commit()
}

func (fx *fixture) mustApply(do func(*spool.Txn) error) {
	fx.t.Helper()
	if err := fx.apply(do); err != nil {
		fx.t.Fatal(err)
	}
}

// enqueue adds n messages to a queue, for which a rescan gives the verdict v. It creates the account, which is filtered
// unless its name is "unfiltered".
func (fx *fixture) enqueue(q spool.QueueName, n int, v spool.RescanVerdict) (items []spool.Item) {
	fx.t.Helper()
	fx.mustApply(func(txn *spool.Txn) error {
		account := directory.PutAccount{IfVersion: directory.AnyVersion}
		account.Account = directory.Account{Login: q.Login(), Filtered: q.Login() != "unfiltered"}
		if _, err := (directory.PutAccounts{Items: []directory.PutAccount{account}}).Apply(txn.Tx, txn.Now); err != nil {
			return err
		}
		summary := policy.Summary{Base: policy.ScoreBase{IsSet: true}}.Header(policy.Key{}, policy.MessageIdentity{})
		e := spool.Enqueue{Size: 4, Targets: []spool.Target{{Queue: q, To: []mail.Recipient{{Address: "a@example.com"}}}}}
		for range n {
			res, err := txn.EnqueueFiltered(spool.EnqueueFiltered{Enqueue: e, Copies: []spool.Copy{{PrependHeaders: summary}}}, []byte("text"))
			if err != nil {
				return err
			}
			fx.verdicts[res.ID] = v
			items = append(items, spool.Item{Queue: q, ID: res.ID})
		}
		return nil
	})
	time.Sleep(time.Millisecond)
	return items
}

func (fx *fixture) train(login mail.Login) {
	fx.locked(func() { fx.news[login]++ })
	fx.r.Trained(login)
}

func (fx *fixture) loadSignatures() { fx.locked(func() { fx.signatures += "1" }) }

// wantChanged checks how many of the messages are tagged or held for a virus.
func (fx *fixture) wantChanged(when string, items []spool.Item, want int) {
	fx.t.Helper()
	got := 0
	for _, it := range items {
		if m, _, _ := fx.Spool().Message(it.Queue, it.ID); m.UsesRescan() {
			got++
		}
	}
	if got != want {
		fx.t.Errorf("%s: %d of %d messages have a new verdict, want %d", when, got, len(items), want)
	}
}

func (fx *fixture) wantScans(when string, scans map[mail.ID]int, items []spool.Item, want int) {
	fx.t.Helper()
	fx.mu.Lock()
	defer fx.mu.Unlock()
	for _, it := range items {
		if got := scans[it.ID]; got != want {
			fx.t.Errorf("%s: %v was scanned %d times, want %d", when, it, got, want)
			return
		}
	}
}

func TestTrainingRescansWaitingMailOnceWithinFiveSeconds(t *testing.T) {
	for _, trainer := range []mail.Login{"", "anna"} {
		runFixture(t, func(fx *fixture) {
			wanted := fx.enqueue("account/anna", 999, spool.Unchanged)
			spam := fx.enqueue("account/anna", 1, spool.FoundSpam)
			exempt := append(fx.enqueue("mailbox/anna", 1, spool.FoundSpam), fx.enqueue("account/unfiltered", 1, spool.FoundSpam)...)
			time.Sleep(time.Hour + time.Second)
			fx.wantScans("without news", fx.spamScans, wanted, 0)

			fx.train(trainer)
			time.Sleep(5 * time.Second)
			fx.wantChanged("after five seconds", spam, 1)
			raced := fx.enqueue("account/anna", 1, spool.Unchanged) // it may have been filtered before the training
			time.Sleep(time.Minute)
			later := fx.enqueue("account/anna", 1, spool.Unchanged)
			time.Sleep(time.Hour)
			fx.wantScans("after the training", fx.spamScans, append(wanted, raced...), 1)
			fx.wantScans("exempt or new", fx.spamScans, append(exempt, later...), 0)
			fx.wantScans("for viruses", fx.virusScans, wanted, 0)
			if fx.commands != 1 {
				t.Errorf("%d commands for one new verdict", fx.commands)
			}
		})
	}
}

func TestConstantNewsStarvesNoMailAndKeepsTheRate(t *testing.T) {
	runFixture(t, func(fx *fixture) {
		const backlog, seconds = 3000, 20
		fx.enqueue("account/anna", backlog, spool.Unchanged)
		last := fx.enqueue("account/anna", 1, spool.FoundSpam)
		other := fx.enqueue("account/zoe", 1, spool.FoundSpam)
		for i := range seconds {
			fx.train("")
			time.Sleep(time.Second)
			if i == 2 {
				fx.wantChanged("in a short queue", other, 1)
			}
		}
		fx.wantChanged("at the end of a backlog", last, 1)
		total := 0
		fx.locked(func() {
			for _, n := range fx.spamScans {
				total += n
			}
		})
		if total > scanBurst+seconds*scansPerSecond {
			t.Errorf("%d scans in %d seconds", total, seconds)
		}
	})
}

func TestMailThatIsInTransitOrHeldIsRescannedOnceItWaitsAgain(t *testing.T) {
	runFixture(t, func(fx *fixture) {
		claimed, held := fx.enqueue("account/anna", 1, spool.FoundSpam), fx.enqueue("account/bert", 1, spool.FoundSpam)
		act := func(a spool.Action) {
			fx.mustApply(func(txn *spool.Txn) error {
				_, err := spool.Act{Action: a, Items: held, By: "op"}.Apply(txn)
				return err
			})
		}
		act(spool.ActHold)
		fx.mustApply(func(txn *spool.Txn) error {
			_, err := spool.Claim{Queue: "account/anna", Node: "n1", Session: 7, TTL: 100 * time.Second}.Apply(txn)
			return err
		})
		fx.train("")
		time.Sleep(90 * time.Second)
		if _, err := fx.r.Rescan(fx.t.Context(), claimed[0], "op", false); !errors.Is(err, spool.ErrInTransit) {
			t.Errorf("a request during a delivery: %v", err)
		}
		if _, err := fx.r.Rescan(fx.t.Context(), held[0], "op", false); !errors.Is(err, policy.ErrVirusOnly) {
			t.Errorf("a request for held mail: %v", err)
		}
		fx.wantScans("not waiting", fx.spamScans, append(claimed, held...), 0)
		time.Sleep(10 * time.Second)
		fx.wantChanged("after the delivery attempt", claimed, 1)
		act(spool.ActRelease)
		time.Sleep(heldRetryDelay + listInterval)
		fx.wantChanged("after the release", held, 1)
	})
}

func TestHeldMailIsCheckedOnlyForViruses(t *testing.T) {
	for _, isRequested := range []bool{false, true} {
		runFixture(t, func(fx *fixture) {
			items := append(fx.enqueue("account/anna", 1, spool.FoundVirus), fx.enqueue("account/bert", 1, spool.FoundVirus)...)
			spam := fx.enqueue("account/anna", 1, spool.FoundSpam)
			fx.mustApply(spool.HoldQueue{Queue: "account/anna", By: "op"}.Apply)
			fx.mustApply(func(txn *spool.Txn) error {
				_, err := spool.Act{Action: spool.ActHold, Items: items[1:], By: "op"}.Apply(txn)
				return err
			})
			if isRequested {
				for _, it := range append(spam, items...) {
					_, _ = fx.r.Rescan(fx.t.Context(), it, "op", false)
				}
			} else {
				time.Sleep(time.Second)
				fx.train("")
				fx.loadSignatures()
				time.Sleep(signaturePollInterval + listInterval)
			}
			fx.wantChanged("in a held queue", items[:1], 1)
			fx.wantChanged("on hold", items[1:], 1)
			fx.wantScans("for spam", fx.spamScans, spam, 0)
		})
	}
}

func TestAVirusIsHeldAlthoughASessionStartsDuringItsScan(t *testing.T) {
	runFixture(t, func(fx *fixture) {
		const queue = "account/anna"
		item := fx.enqueue(queue, 1, spool.FoundVirus)[0]
		m, _, _ := fx.Spool().Message(queue, item.ID)
		fx.mustApply(func(txn *spool.Txn) error {
			_, err := spool.Claim{Queue: queue, Node: "n1", Session: 7, TTL: time.Minute}.Apply(txn)
			return err
		})
		time.AfterFunc(time.Second, func() {
			q, _, _ := fx.Spool().Queue(queue)
			fx.mustApply(func(txn *spool.Txn) error {
				_, err := spool.SettleWithTrash{Queue: queue, Session: 7, Recalls: q.Claim.Recalls}.Apply(txn)
				return err
			})
		})
		if err := fx.r.commit(fx.t.Context(), &m, spool.ChangeVerdict{Item: item, Verdict: spool.FoundVirus, Virus: "Eicar"}, ""); err != nil {
			t.Error(err)
		}
		fx.wantChanged("after the recall", []spool.Item{item}, 1)
	})
}

func TestNewSignaturesRescanAMessageAtMostDaily(t *testing.T) {
	runFixture(t, func(fx *fixture) {
		items := fx.enqueue("account/anna", 3, spool.Unchanged)
		time.Sleep(time.Hour)
		fx.wantScans("with the first signatures", fx.virusScans, items, 0)
		fx.loadSignatures()
		time.Sleep(signaturePollInterval + 2*time.Second)
		fx.wantScans("with new signatures", fx.virusScans, items, 1)
		later := fx.enqueue("account/anna", 1, spool.Unchanged)
		time.Sleep(time.Hour)
		fx.wantScans("new mail", fx.virusScans, later, 0)
		fx.loadSignatures()
		time.Sleep(22 * time.Hour)
		fx.wantScans("on the same day", fx.virusScans, append(items, later...), 1)
		time.Sleep(2 * time.Hour)
		fx.wantScans("a day later", fx.virusScans, items, 2)
	})
}

// Third-party signatures do not change clamd's version.
func TestWaitingMailIsScannedDailyWithoutNewSignatures(t *testing.T) {
	runFixture(t, func(fx *fixture) {
		first := fx.enqueue("account/anna", 3, spool.Unchanged)
		time.Sleep(12 * time.Hour)
		virus := fx.enqueue("account/anna", 1, spool.FoundVirus)
		time.Sleep(11 * time.Hour)
		fx.wantScans("on the first day", fx.virusScans, append(first, virus...), 0)
		time.Sleep(3 * time.Hour)
		fx.wantScans("after a day", fx.virusScans, first, 1)
		fx.wantChanged("after half a day", virus, 0)
		time.Sleep(25 * time.Hour)
		fx.wantScans("after two days", fx.virusScans, first, 2)
		fx.wantChanged("after a day", virus, 1)
		fx.wantScans("once it is held", fx.virusScans, virus, 1)
	})
}

func TestARequestChecksAHeldVirusAndLeavesItHeld(t *testing.T) {
	runFixture(t, func(fx *fixture) {
		items := fx.enqueue("account/anna", 1, spool.FoundVirus)
		for _, want := range []spool.RescanVerdict{spool.FoundVirus, spool.FoundVirus, spool.FoundClean} {
			fx.locked(func() { fx.verdicts[items[0].ID] = want })
			if got, err := fx.r.Rescan(fx.t.Context(), items[0], "op", false); got != want || err != nil {
				t.Errorf("the verdict is %d, %v; want %d", got, err, want)
			}
			fx.wantChanged("on request", items, 1)
		}
		if fx.commands != 1 {
			t.Errorf("%d commands for one new verdict", fx.commands)
		}
	})
}

func TestAFailedScanChangesNothingAndIsRepeated(t *testing.T) {
	runFixture(t, func(fx *fixture) {
		items := fx.enqueue("account/anna", maxDailyNotices+2, spool.FoundVirus)
		fx.locked(func() { fx.scanErr = errors.New("clamd is down") })
		time.Sleep(time.Second)
		fx.loadSignatures()
		time.Sleep(retryDelay / 2)
		fx.wantScans("while it fails", fx.virusScans, items, 1)
		fx.wantChanged("while it fails", items, 0)
		fx.locked(func() { fx.scanErr = nil })
		time.Sleep(retryDelay)
		fx.wantChanged("afterward", items, len(items))
		if fx.notices != maxDailyNotices {
			t.Errorf("%d notices", fx.notices)
		}
	})
}

func TestOnlyTheLeaderRescans(t *testing.T) {
	runFixture(t, func(fx *fixture) {
		items := fx.enqueue("account/anna", 1, spool.FoundSpam)
		fx.r.SetLeader(false)
		fx.train("anna")
		time.Sleep(2 * listInterval)
		fx.wantScans("on a follower", fx.spamScans, items, 0)
		fx.r.SetLeader(true)
		time.Sleep(2 * listInterval)
		fx.wantChanged("afterward", items, 1)
	})
}

func TestADryRunChangesNothing(t *testing.T) {
	runFixture(t, func(fx *fixture) {
		for _, want := range []spool.RescanVerdict{spool.FoundSpam, spool.FoundVirus} {
			items := fx.enqueue("account/anna", 1, want)
			for changed, dryRun := range []bool{true, false} {
				if got, err := fx.r.Rescan(fx.t.Context(), items[0], "op", dryRun); got != want || err != nil {
					t.Errorf("the verdict is %d, %v; want %d", got, err, want)
				}
				fx.wantChanged("on request", items, changed)
			}
		}
	})
}

func TestARequestSaysWhatItHasNotChecked(t *testing.T) {
	runFixture(t, func(fx *fixture) {
		fx.enqueue("account/anna", 1, spool.Unchanged)
		item := spool.Item{Queue: "account/anna"}
		fx.mustApply(func(txn *spool.Txn) error { // like mail from 1.1.0, it has no ScoreBase
			e := spool.Enqueue{Size: 4, Targets: []spool.Target{{Queue: item.Queue, To: []mail.Recipient{{Address: "a@example.com"}}}}}
			summary := policy.Summary{}.Header(policy.Key{}, policy.MessageIdentity{})
			res, err := txn.EnqueueFiltered(spool.EnqueueFiltered{Enqueue: e, Copies: []spool.Copy{{PrependHeaders: summary}}}, []byte("text"))
			item.ID = res.ID
			return err
		})
		for signatures, want := range map[string]error{"1": policy.ErrVirusOnly, "": policy.ErrExempt} {
			fx.locked(func() { fx.signatures = signatures })
			if _, err := fx.r.Rescan(fx.t.Context(), item, "op", false); !errors.Is(err, want) {
				t.Errorf("with the signatures %q: %v, want %v", signatures, err, want)
			}
		}
	})
}
