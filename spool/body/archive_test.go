package body

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"slices"
	"testing"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"

	"github.com/cockroachdb/pebble/v2/vfs"
	"pgregory.net/rapid"
)

// archive keeps texts for people, and has no queue, no message and no account.
type archive struct {
	*rapid.T
	db    *kv.Store
	log   entries
	index uint64 // of the last entry
	cut   uint64 // entries up to this one are gone
	now   mail.Time

	kept   map[ID]*text // with users
	staged map[ID]*text // without
}

type text struct {
	all   []byte
	users int
	until mail.Time
	parts int
}

// entries are a log.
type entries map[uint64][]byte

func (l entries) Chunk(p Place) ([]byte, error) {
	e, ok := l[p.Index]
	if !ok {
		return nil, mail.Fail(mail.NotFound, "the log was cut")
	}
	b := e[p.At : p.At+p.Len]
	if crc32.ChecksumIEEE(b) != p.Sum {
		return nil, fmt.Errorf("%+v is not what was written", p)
	}
	return b, nil
}

const stageLife = time.Hour

// do is one command, which stands in an entry of its own.
func (a *archive) do(change func(Keeper) error) {
	a.Helper()
	a.index++
	ids := 0
	tx := a.db.Begin()
	err := change(Keeper{Tx: tx, Now: a.now, StageLife: stageLife,
		NewID: func() mail.ID { ids++; return mail.NewID(a.index, ids-1) },
		Place: func(chunk []byte) Place {
			at := len(a.log[a.index])
			a.log[a.index] = append(a.log[a.index], chunk...)
			return Place{Index: a.index, At: uint32(at), Len: uint32(len(chunk)), Sum: crc32.ChecksumIEEE(chunk)}
		}})
	if err != nil {
		a.Fatal(err)
	}
	if err := tx.Commit(); err != nil {
		a.Fatal(err)
	}
}

func (a *archive) reader() Reader { return Reader{R: a.db, Log: a.log} }

// some is a text of a length that decides whether it stays in the log.
func (a *archive) some() []byte {
	n := rapid.SampledFrom([]int{1, MinPlaced - 1, MinPlaced, 5000}).Draw(a.T, "bytes")
	return bytes.Repeat([]byte{byte('a' + a.index%26)}, n)
}

func (a *archive) one(of map[ID]*text) ID {
	if len(of) == 0 {
		a.Skip("there is none")
	}
	return rapid.SampledFrom(slices.Sorted(maps.Keys(of))).Draw(a.T, "body")
}

func (a *archive) Keep(*rapid.T) {
	t := &text{all: a.some(), users: rapid.IntRange(1, 3).Draw(a.T, "users")}
	a.do(func(k Keeper) error {
		id := k.NewID()
		a.kept[id] = t
		return k.Keep(id, t.all, t.users)
	})
}

func (a *archive) Share(*rapid.T) {
	id := a.one(a.kept)
	a.kept[id].users++
	a.do(func(k Keeper) error { return k.Share(id) })
}

func (a *archive) Drop(*rapid.T) {
	id := a.one(a.kept)
	if a.kept[id].users--; a.kept[id].users == 0 {
		delete(a.kept, id)
	}
	a.do(func(k Keeper) error { return k.Drop(id) })
}

func (a *archive) Stage(*rapid.T) {
	chunk := a.some()
	a.do(func(k Keeper) error {
		id, err := k.Stage(0, 0, chunk)
		a.staged[id] = &text{all: chunk, until: a.now.Add(stageLife), parts: 1}
		return err
	})
}

func (a *archive) StageMore(*rapid.T) {
	id, chunk := a.one(a.staged), a.some()
	t := a.staged[id]
	t.all = append(bytes.Clone(t.all), chunk...)
	t.parts++
	for range 2 { // the second time it is known
		a.do(func(k Keeper) error {
			got, err := k.Stage(id, t.parts-1, chunk)
			if got != id {
				a.Errorf("a chunk of body %s went to %s", id, got)
			}
			return err
		})
	}
}

func (a *archive) KeepStaged(*rapid.T) {
	id := a.one(a.staged)
	t := a.staged[id]
	delete(a.staged, id)
	a.kept[id] = t
	t.users = rapid.IntRange(1, 2).Draw(a.T, "users")
	a.do(func(k Keeper) error {
		if size, err := k.Staged(id); err != nil || size != int64(len(t.all)) {
			a.Errorf("staged body %s has %d bytes, %v; want %d", id, size, err, len(t.all))
		}
		return k.KeepStaged(id, t.users)
	})
}

func (a *archive) DropStaged(*rapid.T) {
	id := a.one(a.staged)
	delete(a.staged, id)
	a.do(func(k Keeper) error { return k.Drop(id) })
}

func (a *archive) Wait(*rapid.T) {
	a.now = a.now.Add(40 * time.Minute)
	late := 0
	for id, t := range a.staged {
		if t.until <= a.now {
			late++
			delete(a.staged, id)
		}
	}
	if found, err := a.reader().Expirable(a.now); found != (late > 0) || err != nil {
		a.Errorf("%d bodies are past their time; said: %v, %v", late, found, err)
	}
	a.do(func(k Keeper) error {
		out, err := k.Expire(1000)
		if out.Dropped != late || out.Rows != late || len(out.Damaged) != 0 {
			a.Errorf("%d bodies are past their time; %+v", late, out)
		}
		return err
	})
}

func (a *archive) CutLog(*rapid.T) {
	a.cutTo(uint64(rapid.IntRange(int(a.cut), int(a.index)).Draw(a.T, "through")))
}

// cutTo throws entries away after what is needed of them was brought home.
func (a *archive) cutTo(through uint64) {
	for done, more := uint64(0), true; more; {
		s, err := a.reader().Strays(a.cut, through, done, 6000)
		if err != nil {
			a.Fatal(err)
		}
		for i, c := range s.Chunks {
			if !c.Gone {
				s.Chunks[i].Bytes, _ = a.log.Chunk(c.Place)
			}
		}
		tx := a.db.Begin()
		if BringHome(tx, s) != nil || tx.Commit() != nil {
			a.Fatal("the chunks cannot be written")
		}
		done, more = s.Done, s.More
	}
	for ; a.cut < through; a.cut++ {
		delete(a.log, a.cut+1)
	}
}

// Check reads every body, and holds the rows against who needs them.
func (a *archive) Check(*rapid.T) {
	for _, of := range []map[ID]*text{a.kept, a.staged} {
		for id, t := range of {
			r, err := a.reader().Open(id)
			if err != nil {
				a.Fatal(err)
			}
			if got, err := io.ReadAll(r); err != nil || !bytes.Equal(got, t.all) {
				a.Errorf("body %s has %d bytes, %v; want %d", id, len(got), err, len(t.all))
			}
		}
	}
	fault := func(format string, args ...any) { a.Errorf(format, args...) }
	bodies, size, err := a.reader().Verify(Check{AtOnce: 2, Lost: fault, Odd: fault, Row: func() {},
		Users: func(need func(ID, int64, string), _ bool) error {
			for id, t := range a.kept {
				for range t.users {
					need(id, int64(len(t.all)), "somebody")
				}
			}
			return nil
		}})
	for _, of := range []map[ID]*text{a.kept, a.staged} {
		for _, t := range of {
			bodies--
			size -= int64(len(t.all))
		}
	}
	if bodies != 0 || size != 0 || err != nil {
		a.Errorf("there are %d bodies and %d bytes too many, %v", bodies, size, err)
	}
}

// Nobody but this package is needed to keep texts, share and read them, and when nobody needs
// them any more no row is left.
func TestTextsAreKeptWithoutAnyQueue(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		a := newArchive(t)
		defer a.db.Close()
		t.Repeat(map[string]func(*rapid.T){"": a.Check, "keep": a.Keep, "share": a.Share, "drop": a.Drop, "drop more": a.Drop,
			"stage": a.Stage, "stage more": a.StageMore, "keep staged": a.KeepStaged, "drop staged": a.DropStaged, "wait": a.Wait, "cut the log": a.CutLog})
		for len(a.kept) > 0 {
			a.Drop(t)
		}
		a.now = a.now.Add(stageLife)
		a.Wait(t)
		a.cutTo(a.index)
		var err error
		for k := range a.db.Scan([]byte{0}, []byte{0xff}, &err) {
			t.Errorf("row %q is left", k)
		}
		if err != nil {
			t.Fatal(err)
		}
	})
}

// A body whose count does not decode stays as it is, and a staged one goes at its time.
func TestDamagedCountsAreTold(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		a := newArchive(t)
		defer a.db.Close()
		var kept, staged ID
		a.do(func(k Keeper) (err error) {
			kept = k.NewID()
			staged, err = k.Stage(0, 0, a.some())
			return errors.Join(err, k.Keep(kept, []byte("a text"), 2), k.Tx.Set(countKey(kept), []byte{0xff}), k.Tx.Set(countKey(staged), []byte{0xff}))
		})
		a.do(func(k Keeper) error {
			for _, err := range []error{k.Share(kept), k.Drop(kept), k.KeepStaged(staged, 1)} {
				if mail.KindOf(err) != mail.Broken {
					t.Errorf("a count that does not decode: %v", err)
				}
			}
			return nil
		})
		if got, err := a.reader().Small(kept, 6); string(got) != "a text" || err != nil {
			t.Errorf("%q, %v", got, err)
		}
		a.now = a.now.Add(stageLife)
		a.do(func(k Keeper) error {
			out, err := k.Expire(10)
			if out.Rows != 1 || out.Dropped != 0 || len(out.Damaged) != 1 {
				t.Errorf("%+v", out)
			}
			return err
		})
		if got, err := a.db.Get(chunkKey(staged, 0)); got != nil || err != nil {
			t.Errorf("the staged text is still there, %v", err)
		}
	})
}

func newArchive(t *rapid.T) *archive {
	db, err := kv.Open("archive", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20, Logger: quiet{}})
	if err != nil {
		t.Fatal(err)
	}
	return &archive{T: t, db: db, log: entries{}, now: 1, kept: map[ID]*text{}, staged: map[ID]*text{}}
}

type quiet struct{}

func (quiet) Infof(string, ...any)              {}
func (quiet) Errorf(string, ...any)             {}
func (quiet) Fatalf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }
