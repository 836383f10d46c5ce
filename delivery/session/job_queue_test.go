package session

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

func sharesEnvelope(a, b *job) bool {
	return a.msg.From == b.msg.From && slices.ContainsFunc(a.to, func(r spool.Recipient) bool {
		return slices.ContainsFunc(b.to, func(o spool.Recipient) bool { return o.Address == r.Address })
	})
}

// A worker gets the first waiting job whose unfinished predecessors are all its own.
func TestJobQueueKeepsTheOrderOfEachEnvelope(t *testing.T) {
	for seed := range uint64(50) {
		r := rand.New(rand.NewPCG(seed, 0))
		q, workers := jobQueue{keepsOrder: true}, []*worker{{}, {}, {}}
		var unfinished []*job
		mayTake := func(j *job, w *worker) bool {
			earlier := unfinished[:slices.Index(unfinished, j)]
			return !slices.ContainsFunc(earlier, func(o *job) bool { return sharesEnvelope(o, j) && (w == nil || o.owner != w) })
		}
		for range 300 {
			switch w := workers[r.IntN(3)]; r.IntN(3) {
			case 0:
				j := &job{msg: spool.Message{From: mail.Address(fmt.Sprint(r.IntN(2)))}}
				for range 1 + r.IntN(2) {
					j.to = append(j.to, spool.Recipient{Address: mail.Address(fmt.Sprint(r.IntN(4)))})
				}
				unfinished = append(unfinished, j)
				q.add(j)
			case 1:
				var want *job
				if i := slices.IndexFunc(q.waiting, func(j *job) bool { return mayTake(j, w) }); i >= 0 {
					want = q.waiting[i]
				}
				if got := q.take(w, func(*job) bool { return true }); got != want {
					t.Fatalf("seed %d: took %+v, want %+v", seed, got, want)
				}
				if want != nil {
					want.owner = w
				}
			case 2:
				if i := r.IntN(len(unfinished) + 1); i < len(unfinished) && unfinished[i].owner != nil {
					q.finish(unfinished[i])
					unfinished = slices.Delete(unfinished, i, i+1)
				}
			}
			free := slices.DeleteFunc(slices.Clone(q.waiting), func(j *job) bool { return !mayTake(j, nil) })
			if q.free != len(free) {
				t.Fatalf("seed %d: %d jobs count as free, want %d", seed, q.free, len(free))
			}
		}
	}
}
