package plan

import (
	"slices"
	"time"

	"bsmtpd/mail"
)

const (
	prefetchBytes  = 8 << 20
	maxLoadedBytes = 4 << 20 // of the loaded bodies that wait for a connection, which the cache would otherwise evict

	// A body is expected within normalLoadTime, plus its size at normalLoadRate. Once the loads of an attempt have taken
	// MaxStoreDelay longer than expected, local mail no longer waits for them.
	normalLoadTime = 250 * time.Millisecond
	normalLoadRate = 4 << 20 // bytes per second
	MaxStoreDelay  = 3 * time.Second
)

// loads tracks the loading of bodies from the object store. A job goes to a connection only once its body is cached, so
// that no transaction waits for the store.
type loads struct {
	isNeeded   bool // the attempt has met such a job
	current    *Job
	expectedAt mail.Time // when current should be loaded
	delay      time.Duration
}

func (j *Job) needsLoad() bool { return j.IsRemote && !j.isLoaded }

func sizeOf(jobs []*Job) (size int64) {
	for _, j := range jobs {
		size += j.Msg.Size
	}
	return size
}

// loadNext loads the first ready job that needs it. Most attempts find the server offline, so it waits for a connection unless the
// customer has just come online.
func (a *Attempt) loadNext() {
	q, l := &a.queue, &a.queue.loads
	needsBodies := func(c *conn) bool { return c.state == open && !c.SkipsData }
	if !l.isNeeded || l.current != nil || !a.isSending() {
		return
	}
	isExpected := a.phase == sending && a.pool.lastID <= 1 && a.Cause.Properties().Online
	if !isExpected && a.pool.count(needsBodies) == 0 {
		return
	}
	i := slices.IndexFunc(q.ready, (*Job).needsLoad)
	if i < 0 || sizeOf(q.ready[:i]) >= maxLoadedBytes {
		return
	}
	l.current = q.ready[i]
	l.expectedAt = a.now.Add(normalLoadTime + time.Duration(min(l.current.Msg.Size, maxLoadedBytes))*time.Second/normalLoadRate)
	load := Load{Job: l.current}
	// Prefetching works in batches, so that neighbors in a pack share a request.
	if middle := q.ready[(i+len(q.ready))/2]; !middle.isPrefetched || !l.current.isPrefetched {
		for _, j := range q.ready[i:] {
			if j.needsLoad() && !j.isPrefetched {
				load.Prefetch = append(load.Prefetch, j.Msg.Body)
			}
			j.isPrefetched = true
		}
	}
	a.do(load)
}

// passStore lets local mail go before that in the object store.
func (a *Attempt) passStore() {
	if o := &a.queue.order; !o.isStoreLate {
		o.isStoreLate = true
		a.reorder()
	}
}

func (e Loaded) apply(a *Attempt) {
	q, l := &a.queue, &a.queue.loads
	if e.Job != l.current {
		return
	}
	l.current = nil
	l.delay += max(0, a.now.Sub(l.expectedAt))
	e.Job.isLoaded = true
	if !e.Failed {
		return
	}
	e.Job.hasFailedLoad = true // it may be in the order again
	q.ready = slices.DeleteFunc(q.ready, func(j *Job) bool { return j == e.Job })
	a.passStore()
}
