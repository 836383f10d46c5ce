package history

import (
	"bytes"
	"errors"
	"fmt"
	"iter"
	"math/rand/v2"
	"net/netip"
	"testing"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/test/tier"
)

// years lets so much happen that there are sheets: letters that arrive late or never, floods,
// a customer who leaves and another who takes his name.
func (b *book) years(rng *rand.Rand, attempts int) {
	logins := []mail.Login{"", "a", "ab", "b", "large", "large", "large"}
	type letterOf struct {
		login mail.Login
		id    mail.ID
	}
	var waiting []letterOf
	for n := 0; n < attempts; b.pass(time.Second) {
		login := logins[rng.IntN(len(logins))]
		switch dice := rng.IntN(100); {
		case dice == 0:
			flood := make([]Attempt, 1+rng.IntN(50))
			for i := range flood {
				flood[i] = letter(fmt.Sprint("f", i), logins[rng.IntN(len(logins))])
				flood[i].Verdict, flood[i].Ago = Defer, rng.Int64N(MaxAgo)
				if i%9 == 0 {
					flood[i].Times, flood[i].Bits = 9, 24
				}
			}
			b.note(flood...)
			n += len(flood)
		case dice < 40 && len(waiting) > 0:
			i := rng.IntN(len(waiting))
			b.left(waiting[i].login, waiting[i].id, Event{What: []What{Delivered, Delivered, Delivered, Returned, Removed}[rng.IntN(5)], To: nil})
			waiting[i] = waiting[len(waiting)-1]
			waiting = waiting[:len(waiting)-1]
		case login == "":
		default:
			a := letter(fmt.Sprint("s", rng.IntN(40)), login)
			for i := range rng.IntN(30) * rng.IntN(2) * rng.IntN(2) { // some have more than a sheet takes
				a.To = append(a.To, mail.Address(fmt.Sprintf("somebody.%d@%s.example", i, login)))
			}
			a.Client = netip.AddrFrom4([4]byte{192, 0, 2, byte(n)})
			waiting = append(waiting, letterOf{login, b.arrived(a)})
			n++
		}
		if n == attempts/2 {
			b.command(func(w *Writer) error { return w.Forget("a") })
			n++
		}
	}
}

// all gives what a query finds, in pages of so many.
func (b *book) all(q Query, limit int) (out []string) {
	b.t.Helper()
	for at := (Cursor{}); ; {
		p, err := Reader{b.db}.Search(&q, at, limit)
		if err != nil || p.Damaged > 0 || len(p.Entries) > limit {
			b.t.Fatalf("%d entries, %d damaged, %v", len(p.Entries), p.Damaged, err)
		}
		for _, e := range p.Entries {
			out = append(out, fmt.Sprintf("%s %s %s %s", e.Place, e.Login, e.From, e.State))
		}
		if at = p.Next; !p.More {
			return out
		}
	}
}

func (b *book) sheets() (keys [][]byte) {
	w := Writer{Tx: b.db.Begin()}
	keys, err := kv.Keys(w.Tx, kv.Prefix(sheetRows), 1000)
	if err != nil {
		b.t.Fatal(err)
	}
	return keys
}

// A search finds with sheets what it finds without.
func TestSheetsChangeNothingButTheTime(t *testing.T) {
	tier.NoRace(t)
	b := newBook(t)
	rng := rand.New(rand.NewPCG(7, 7))
	b.years(rng, 12_000)
	first := len(b.sheets())
	b.expire(2*time.Hour, MaxExpired)
	b.command(func(w *Writer) error { return w.Forget("b") })
	b.arrived(letter("s7", "b"))
	all := b.sheets()
	if len(all) < 3 || len(all) >= first {
		t.Fatalf("there were %d sheets, and after an expiry %d", first, len(all))
	}
	b.command(func(w *Writer) error { // one is damaged
		v, err := w.Tx.Get(all[1])
		if err != nil {
			return err
		}
		return w.Tx.Set(all[1], v[:len(v)-5])
	})
	type asked struct {
		Query
		limit int
		found []string
	}
	var questions []asked
	for i := range 80 {
		q := Query{All: i%2 == 0, Login: []mail.Login{"a", "ab", "b", "large"}[rng.IntN(4)], State: State(rng.IntN(9)) % (StateRefused + 1)}
		if rng.IntN(2) == 0 {
			q.From = NewPattern([]string{"s7@shop.example", "nobody@shop.example", "f1", "s1*"}[rng.IntN(4)])
		}
		if rng.IntN(3) == 0 {
			q.To = NewPattern("somebody.2")
		}
		if rng.IntN(3) == 0 {
			q.Client = netip.MustParsePrefix("192.0.2.0/28")
		}
		if rng.IntN(3) == 0 {
			q.Since = b.now.Add(-time.Duration(rng.IntN(2*3600)) * time.Second)
		}
		if rng.IntN(3) == 0 {
			q.Until = b.now.Add(-time.Duration(rng.IntN(2*3600)) * time.Second)
		}
		limit := 50 + rng.IntN(1000)
		questions = append(questions, asked{q, limit, b.all(q, limit)})
	}
	b.command(func(w *Writer) error {
		for _, k := range all {
			if err := w.Tx.Delete(k); err != nil {
				return err
			}
		}
		return nil
	})
	some := 0
	for _, a := range questions {
		want := b.all(a.Query, a.limit)
		if some += len(want); fmt.Sprint(a.found) != fmt.Sprint(want) {
			t.Errorf("%+v in pages of %d finds %d with sheets, and %d without", a.Query, a.limit, len(a.found), len(want))
		}
	}
	if some < 10_000 {
		t.Errorf("only %d were found in all", some)
	}
	b.pass(time.Hour)
	if b.expire(time.Minute, MaxExpired); b.rows() != 0 {
		t.Errorf("%d rows are left", b.rows())
	}
}

// disk is a Tx whose attempts of before may be damaged, or very large.
type disk struct {
	kv.Tx
	damaged bool
	large   []byte // the row of each; nil: they are as they are

	scans, read int // of attempts, and bytes of large rows
}

func (d *disk) Scan(lower, upper []byte, err *error) iter.Seq2[[]byte, []byte] {
	if !bytes.HasPrefix(lower, []byte(indexRows)) {
		return d.Tx.Scan(lower, upper, err)
	}
	d.scans++
	switch {
	case d.damaged:
		*err = fmt.Errorf("scan rows: %w", &kv.Damage{Err: errors.New("a bad block")})
		return func(func(k, v []byte) bool) {}
	case d.large != nil:
		return func(yield func(k, v []byte) bool) {
			for id := mail.NewID(20_000, 0); id > mail.NewID(10_000, 0); id -= mail.NewID(1, 0) {
				if d.read += len(d.large); !yield(attemptKey("large", Place{ID: id}), d.large) {
					return
				}
			}
		}
	}
	return d.Tx.Scan(lower, upper, err)
}

// onDue lets a message arrive for some customers whose turn is to write a sheet.
func (b *book) onDue(d *disk, logins ...mail.Login) {
	b.t.Helper()
	for !due(Place{ID: mail.NewID(b.index+1, 0)}) {
		b.index++
	}
	b.command(func(w *Writer) error {
		d.Tx, w.Tx = w.Tx, d
		for _, login := range logins {
			a := letter("s1", login)
			if err := w.Arrived(w.Step, &a); err != nil {
				return err
			}
		}
		return nil
	})
}

// What a sheet costs is paid while all mail waits.
func TestASheetCostsLittleWhateverHasCome(t *testing.T) {
	b := newBook(t)
	b.years(rand.New(rand.NewPCG(1, 1)), 4000)
	before := len(b.sheets())
	var all disk
	b.onDue(&all, "a", "ab", "b", "c", "d", "large")
	if now := len(b.sheets()); all.scans != 1 || now != before+1 {
		t.Errorf("a message for six customers looks at the attempts %d times, and of %d sheets makes %d", all.scans, before, now)
	}
	a := letter("s1", "large")
	for len(a.To) < 1000 {
		a.To = append(a.To, mail.Address(fmt.Sprintf("somebody.%d@large.example", len(a.To))))
	}
	letters := disk{large: encode(&a, b.now)}
	if b.onDue(&letters, "a"); letters.read < maxRead || letters.read > 2*maxRead {
		t.Errorf("%d bytes were read of messages for a thousand", letters.read)
	}
}

func TestADamagedHistoryKeepsNoMailOut(t *testing.T) {
	b := newBook(t)
	d := disk{damaged: true}
	b.onDue(&d, "a")
	if b.finds(Query{Login: "a"}, "s1>a waiting"); d.scans != 1 {
		t.Error("nobody has looked at the damage")
	}
}
