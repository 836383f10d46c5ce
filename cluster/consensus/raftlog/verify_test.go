package raftlog

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/internal/kv"
	"bsmtpd/test/tier"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
)

// flipBit changes one bit of a file that the log has open.
func (f *fixture) flipBit(name string, off int, bit byte) {
	file, err := f.fs.OpenReadWrite(name, vfs.WriteCategoryUnspecified)
	if err != nil {
		f.t.Fatal(err)
	}
	defer file.Close()
	if _, err := file.WriteAt([]byte{f.read(name)[off] ^ bit}, int64(off)); err != nil {
		f.t.Fatal(err)
	}
}

func eachEncryption(t *testing.T, test func(*fixture, *rand.Rand)) {
	for name, keys := range map[string]*atrest.Keys{"plain": nil, "encrypted": newKeys(1)} {
		t.Run(name, func(t *testing.T) { test(newFixtureWith(t, keys, 32<<10), rand.New(rand.NewPCG(1, 2))) })
	}
}

// A false report would stop a healthy node for a repair.
func TestVerifyAcceptsAnIntactLog(t *testing.T) {
	tier.LongUnderRace(t)
	eachEncryption(t, func(f *fixture, rng *rand.Rand) {
		first := uint64(1)
		for step := range 200 {
			var err error
			switch n := 1 + rng.Uint64N(12); {
			case f.synced < first+n || rng.IntN(4) > 0:
				f.add(int(n))
			case rng.IntN(3) == 0:
				f = f.crash()
				f.open()
			case rng.IntN(2) == 0:
				err = f.log.TruncateFront(first + n - 1)
				first += n
			default:
				err = f.log.DeleteRange(f.synced-n+1, f.synced)
				f.synced -= n
			}
			if err != nil {
				f.t.Fatal(err)
			}
			f.log.cache.reset()
			if bad, err := f.log.Verify(first+rng.Uint64N(f.synced-first+1), f.synced); err != nil {
				f.t.Fatalf("step %d, entry %d of %d to %d: %v", step, bad, first, f.synced, err)
			}
		}
	})
}

func TestVerifyFindsEveryChangedEntry(t *testing.T) {
	tier.LongUnderRace(t)
	eachEncryption(t, func(f *fixture, rng *rand.Rand) {
		f.fill(rng)
		f = f.crash()
		f.open()
		names, changed := f.segments(), 0
		for range 100 {
			name := names[rng.IntN(len(names)-1)] // the last one may be empty
			off, bit := rng.IntN(len(bytes.TrimRight(f.read(name), "\x00"))), byte(1)<<rng.IntN(8)
			f.flipBit(name, off, bit)
			for i := uint64(1); i <= f.synced; i++ {
				var l raft.Log
				if f.log.GetLog(i, &l) == nil && l.Index == i && l.Term == 2 && bytes.Equal(l.Data, entryData(i)) {
					continue
				}
				changed++
				if bad, err := f.log.Verify(i, i); bad != i || !kv.IsDamage(err) {
					f.t.Fatalf("byte %d of %s has changed entry %d; Verify returns %d, %v", off, name, i, bad, err)
				}
			}
			f.flipBit(name, off, bit)
		}
		if changed == 0 {
			f.t.Error("no entry was changed")
		}
	})
}
