package relay

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

func TestAPriceIsExactToTheByte(t *testing.T) {
	paid := Price{Month: 10_00, Included: 1e9, PerGB: 10_00}
	for out, want := range map[int64]Money{
		0: 10_00, 1e9: 10_00, 1e9 + 999_999: 10_00, 1e9 + 1_000_000: 10_01, 1_500_000_000: 15_00, 2e9: 20_00, 3_000_000_000_000: 30_000_00, 9e18: 90_000_000_000_00,
	} {
		if got := paid.Of(out); got != want {
			t.Errorf("%d bytes cost %d, want %d", out, got, want)
		}
	}
	if got := (Price{}).Of(5e12); got != 0 {
		t.Error("what is free costs", got)
	}
	all := Prices{Paid: paid}
	if all.Of(directory.PlanPaid) != paid || all.Of(directory.PlanFree) != (Price{}) {
		t.Error(all)
	}
}

func TestAPriceIsWrittenAsPeopleDo(t *testing.T) {
	for text, want := range map[string]Money{"10": 10_00, "9.95": 9_95, "0.5": 50, "0": 0, "1000000": MaxMoney} {
		var m Money
		if err := m.UnmarshalText([]byte(text)); err != nil || m != want {
			t.Errorf("%s is %d, %v", text, m, err)
		}
	}
	for _, text := range []string{"9,95", "-1", "1.234", "1000000.01", "ten", "1e3", "99999999999999999999"} {
		var m Money
		if err := m.UnmarshalText([]byte(text)); err == nil {
			t.Errorf("%q was taken for %d", text, m)
		}
	}
}

func change[T any](t *testing.T, db *kv.Store, do func(tx kv.Tx) (T, error)) T {
	t.Helper()
	tx := db.Begin()
	over := kv.NewOverlay(tx)
	out, err := do(over)
	if err == nil {
		err = over.Apply()
	}
	if err == nil {
		err = tx.Commit()
	}
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// Usage is there for the month that it is and two years before, and people for two weeks. An expiry
// takes nothing else, whatever it names.
func TestWhatIsOldGoesAndTheRestStays(t *testing.T) {
	db, rows := open(t), Reader{}
	rows.R = db
	now := mail.At(time.Date(2026, 12, 31, 23, 0, 0, 0, time.UTC))
	for i := range 30 {
		at := MonthOf(now).Add(-i).Begins()
		for _, login := range []mail.Login{"devries", "jansen"} {
			change(t, db, func(tx kv.Tx) (int, error) { return 0, Got(tx, at, login, mail.Domain(login)+".example", 100) })
		}
	}
	for days, p := range []Person{1, 2, 3} {
		change(t, db, func(tx kv.Tx) (int, error) {
			return 0, meet(tx, Client{Login: "jansen"}, p, now.Add(-time.Duration(13+days)*24*time.Hour))
		})
	}
	keep := func(now mail.Time) (turns int) {
		t.Helper()
		for after := []byte(nil); ; turns++ {
			due, last, err := rows.Due(after, now, 25)
			if err != nil {
				t.Fatal(err)
			}
			if n := change(t, db, func(tx kv.Tx) (int, error) { return Expire{due}.Apply(tx, now) }); n != len(due) {
				t.Errorf("of %d rows that were due %d are gone", len(due), n)
			}
			if after = last; last == nil {
				return turns
			}
		}
	}
	left := func() (text string) {
		t.Helper()
		var err error
		var months []Month
		people := 0
		for u := range rows.AllUsed(&err) {
			months = append(months, u.Month)
		}
		for range db.Scan([]byte(knownRows), kv.PrefixEnd([]byte(knownRows)), &err) {
			people++
		}
		if err != nil {
			t.Fatal(err)
		}
		return fmt.Sprintf("%d rows of usage from %s on, %d of people", len(months), slices.Min(months), people)
	}
	if turns := keep(now); turns != 2 { // 63 rows, 25 at a time
		t.Errorf("it took %d more turns", turns)
	}
	if got, want := left(), "50 rows of usage from 2024-12 on, 2 of people"; got != want {
		t.Errorf("there are %s; expected %s", got, want)
	}
	var all [][]byte
	var err error
	for k := range db.Scan([]byte{0}, []byte{0xff}, &err) {
		all = append(all, slices.Clone(k))
	}
	if n := change(t, db, func(tx kv.Tx) (int, error) { return Expire{all}.Apply(tx, now) }); n != 0 || err != nil {
		t.Errorf("%d rows went that are needed, %v", n, err)
	}
	keep(now.Add(2 * time.Hour)) // the year is over
	if got, want := left(), "48 rows of usage from 2025-01 on, 1 of people"; got != want {
		t.Errorf("there are %s; expected %s", got, want)
	}
}
