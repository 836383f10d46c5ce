package directory

import (
	"fmt"
	"iter"
	"slices"
	"testing"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

func pupil(n int, quota int64) PutAccount {
	login := mail.Login(fmt.Sprint("pupil", n))
	m := Account{Login: login, Owner: "school", Quota: quota, MailAddresses: []mail.Address{mail.Address(login + "@school.example")}}
	return PutAccount{Account: m, IfVersion: AnyVersion}
}

// newSchool returns a directory with an account that has n mailboxes with a quota of one byte.
func newSchool(t testing.TB, n int) *fixture {
	fx := newFixture(t)
	fx.putAccounts(PutAccount{Account: Account{Login: "school"}})
	fx.putDomains(PutDomain{Domain: Domain{Name: "school.example", Login: "school"}})
	var items []PutAccount
	for i := range n {
		items = append(items, pupil(i, 1))
	}
	for batch := range slices.Chunk(items, MaxBatch) {
		if err := fx.putAccounts(batch...)[0].Err(); err != nil {
			t.Fatal(err)
		}
	}
	return fx
}

// readCountingTx counts the records that a command looks up or scans.
type readCountingTx struct {
	kv.Tx
	counter *scanCounter
}

func (tx readCountingTx) Get(key []byte) ([]byte, error) {
	tx.counter.records++
	return tx.Tx.Get(key)
}

func (tx readCountingTx) Scan(lower, upper []byte, err *error) iter.Seq2[[]byte, []byte] {
	return tx.counter.Scan(lower, upper, err)
}

func TestChangingAMailboxDoesNotReadTheOthers(t *testing.T) {
	reads := func(mailboxes int) int {
		fx := newSchool(t, mailboxes)
		removal := pupil(1, 1)
		removal.Account.Removed = 1
		var counter scanCounter
		err := fx.update(func(tx kv.Tx) error {
			counter.Reader = tx
			_, err := PutAccounts{Items: []PutAccount{pupil(0, 5), removal, pupil(mailboxes, 1)}}.Apply(readCountingTx{tx, &counter}, fx.now)
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		want := MailboxTotals{Records: mailboxes + 1, Used: Allowance{Mailboxes: mailboxes, Space: int64(mailboxes + 4)}}
		if got, err := fx.reader().MailboxTotals("school"); got != want {
			t.Errorf("the totals are %+v (%v), want %+v", got, err, want)
		}
		return counter.records
	}
	if few, many := reads(5), reads(200); few != many {
		t.Errorf("%d reads with 5 mailboxes, and %d with 200", few, many)
	}
}

func TestMailboxTotalsAreRecountedAfterDamage(t *testing.T) {
	for _, key := range [][]byte{accountKey("pupil0"), mailboxTotalsKey("school")} {
		fx := newSchool(t, 3)
		if err := fx.update(func(tx kv.Tx) error { return tx.Set(key, []byte{0xff}) }); err != nil {
			t.Fatal(err)
		}
		fx.putAccounts(pupil(0, 5))
		if got, err := fx.reader().MailboxTotals("school"); got.Used != (Allowance{Mailboxes: 3, Space: 7}) {
			t.Errorf("after damage to %q, the totals are %+v (%v)", key, got, err)
		}
	}
}

func BenchmarkChangeMailbox(b *testing.B) {
	for _, n := range []int{500, 5000} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			fx := newSchool(b, n)
			for quota := int64(2); b.Loop(); quota++ {
				if err := fx.putAccounts(pupil(0, quota))[0].Err(); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
