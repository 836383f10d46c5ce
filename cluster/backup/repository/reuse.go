package repository

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/objects/pack"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

// This file decides which stored chunks a new backup refers to, instead of writing them again.

const (
	manifestTerms  = 32 // term records in a manifest
	maxCheckpoints = 8  // checkpoints that one backup reuses

	// A pack is rewritten if most of it is dead, or if any of it is dead and it is older than maxPackAge. One backup
	// rewrites the largest of minRewriteBytes, a part of the live data, and a part of the dead data.
	maxPackAge         = 30 * 24 * time.Hour
	minRewriteBytes    = 256 << 10
	rewriteLiveDivisor = 200
	rewriteDeadDivisor = 4
)

// term is the stored form of a machine.Term.
type term struct {
	Number  uint64    `json:"number"`
	Started mail.Time `json:"started"`
	First   uint64    `json:"first"`
	Last    uint64    `json:"last"`
}

// readTerms returns the term records of a state, oldest first.
func readTerms(state kv.Reader) ([]term, error) {
	records, err := machine.Terms(state)
	terms := make([]term, len(records))
	for i, t := range records {
		terms[i] = term(t)
	}
	return terms, err
}

// commonIndex returns an index up to which two states have applied the same entries, like machine.CommonIndex.
func commonIndex(a, b []term) (index uint64) {
	for _, x := range a {
		for _, y := range b {
			if x.Number == y.Number && x.Started == y.Started && x.First == y.First {
				index = max(index, min(x.Last, y.Last))
			}
		}
	}
	return index
}

// lastBodyOf returns the highest body ID that the log entries up to index can create.
func lastBodyOf(index uint64) body.ID { return mail.NewID(index, mail.MaxPlace) }

// base is an index whose chunks a backup may reuse: that of an earlier backup, of a checkpoint, or of an earlier
// pass of this backup.
type base struct {
	name  string // for messages
	index chunkIndex
	own   bool // written by this backup

	// through is the highest body ID that means the same data in the base and on this node. After a fork, both
	// branches use the same IDs for different mail.
	through body.ID

	reader *indexReader // nil at the end of the index
}

// bases finds chunks in several indexes, by merging them with the node's chunks in key order.
type bases struct {
	repo *Repository
	key  *pack.Key
	warn func(format string, args ...any)

	list            []*base           // in order of preference
	stored, damaged map[pack.ID]int64 // the packs that exist, and the packs that Verify has marked
}

// addOwn adds an index that this backup has written. It takes precedence over the others.
func (b *bases) addOwn(index chunkIndex) {
	b.list = slices.Insert(b.list, 0, &base{name: "this backup", index: index, own: true, through: math.MaxUint64})
}

// rewind starts a pass over the chunks.
func (b *bases) rewind(ctx context.Context) {
	for _, s := range b.list {
		s.reader = b.repo.openIndex(ctx, s.index, b.key)
	}
}

// seek advances s to a chunk, and reports whether s has its data.
func (b *bases) seek(s *base, ref dump.ChunkRef) (bool, error) {
	if ref.Body > s.through {
		return false, nil
	}
	for s.reader != nil && (s.reader.read == 0 || compareChunks(s.reader.entry.ChunkRef, ref) < 0) {
		more, err := s.reader.next()
		if isDamage(err) {
			b.warn("the index of %s is unreadable, so its messages were copied again: %v", s.name, err)
		} else if err != nil {
			return false, err
		}
		if !more {
			s.reader = nil
		}
	}
	return s.reader != nil && compareChunks(s.reader.entry.ChunkRef, ref) == 0 && s.reader.entry.pack != nil, nil
}

// match is the result of bases.find.
type match struct {
	entry          // its pack is nil if no base has the chunk
	intact   bool  // the pack exists and is not known to be damaged
	conflict *base // a base that has other data under the chunk's key
}

// find looks up a chunk, which must follow the previous one of this pass in key order.
func (b *bases) find(ref dump.ChunkRef) (m match, err error) {
	for _, s := range b.list {
		found, err := b.seek(s, ref)
		if err != nil {
			return m, err
		}
		if !found {
			continue
		}
		e := s.reader.entry
		if e.Len != ref.Len || ref.HasChecksum && e.Checksum != ref.Checksum {
			m.conflict = s
			continue
		}
		_, damaged := b.damaged[e.pack.Pack.ID]
		if m.entry, m.intact = e, s.own || !damaged && b.stored[e.pack.Pack.ID] == e.pack.Size; m.intact {
			break
		}
	}
	return m, nil
}

// forkError reports that a base has other data than this node, although their term records agree. That happens if a
// virtual machine is reverted together with its memory.
type forkError struct {
	base *base
	body body.ID
}

// Error implements error.
func (e *forkError) Error() string {
	return fmt.Sprintf("%s has other data for body %s than this node", e.base.name, e.body)
}

// rewritePlan selects the live chunks that a backup writes again, so that their old packs can be pruned.
type rewritePlan struct {
	packs  map[pack.ID]bool
	budget int64 // remaining bytes
}

// planRewrite selects among the parent's packs, in ascending order of their live share.
func planRewrite(packs []*packInfo, now mail.Time) rewritePlan {
	var live, dead int64
	var candidates []*packInfo
	for _, p := range packs {
		live += p.Live
		if mostlyDead := 2*p.Live < p.Data; mostlyDead {
			dead += p.Data - p.Live
		} else if p.Live == p.Data || now.Sub(p.Created) < maxPackAge {
			continue
		}
		candidates = append(candidates, p)
	}
	slices.SortStableFunc(candidates, func(a, b *packInfo) int { return cmp.Compare(a.Live*b.Data, b.Live*a.Data) })
	plan := rewritePlan{packs: map[pack.ID]bool{}, budget: max(minRewriteBytes, live/rewriteLiveDivisor, dead/rewriteDeadDivisor)}
	for selected := int64(0); len(candidates) > 0 && selected < plan.budget; candidates = candidates[1:] {
		plan.packs[candidates[0].Pack.ID] = true
		selected += candidates[0].Live
	}
	return plan
}

// take reports whether a chunk should be written again, and charges it to the budget.
func (p *rewritePlan) take(e entry) bool {
	if p.budget <= 0 || !p.packs[e.pack.Pack.ID] {
		return false
	}
	p.budget -= int64(e.loc.Size)
	return true
}
