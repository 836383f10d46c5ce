package session

import (
	"slices"
	"time"
)

// jobQueue holds the jobs that wait for a worker, and keeps the mail of one sender for one recipient in order. Such a
// job waits until the earlier ones have their results, unless it follows them on the same connection. A jobQueue does no
// I/O or locking; workerPool.mu guards it.
type jobQueue struct {
	keepsOrder bool

	waiting []*job
	free    int // waiting jobs that follow no other
	large   int // waiting jobs with a large message
	last    map[envelope]*orderLink
}

// orderLink is a job's place among the unfinished jobs with the same envelope.
type orderLink struct {
	job        *job
	envelope   envelope
	prev, next *orderLink
}

// queueEntry is the state of a job in its workerPool.
type queueEntry struct {
	links     []orderLink
	ahead     int // links that follow another
	isWaiting bool
	owner     *worker // nil unless a worker has taken the job

	takenAt     time.Time // set if the message is large
	wasDoubted  bool      // see workerPool.doubt
	doubtedAt   time.Time // set if another connection was open then
	mayBounce   bool      // it retries rejected mail, which needs a connection that the server has admitted
	holdsGrowth bool      // it is counted in growth.doubts
}

// add appends a new job.
func (q *jobQueue) add(j *job) {
	if q.keepsOrder {
		q.link(j)
	}
	q.waiting = append(q.waiting, j)
	q.count(j, 1)
}

// putBack returns jobs that were taken to the head of the queue.
func (q *jobQueue) putBack(jobs []*job) {
	q.waiting = slices.Insert(q.waiting, 0, jobs...)
	for _, j := range jobs {
		q.count(j, 1)
	}
}

// count updates the totals for a job that enters (1) or leaves (-1) q.waiting.
func (q *jobQueue) count(j *job, delta int) {
	j.isWaiting = delta > 0
	if j.ahead == 0 {
		q.free += delta
	}
	if j.isLarge() {
		q.large += delta
	}
}

// take removes the first job that w may send and that suits it, or returns nil.
func (q *jobQueue) take(w *worker, suits func(*job) bool) *job {
	i := slices.IndexFunc(q.waiting, func(j *job) bool { return j.followsOnly(w) && suits(j) })
	if i < 0 {
		return nil
	}
	j := q.waiting[i]
	q.waiting = slices.Delete(q.waiting, i, i+1)
	q.count(j, -1)
	return j
}

// takeAll removes the waiting jobs. They keep their places in the order until they are finished.
func (q *jobQueue) takeAll() []*job {
	jobs := q.waiting
	q.waiting = nil
	for _, j := range jobs {
		q.count(j, -1)
	}
	return jobs
}

// followsOnly reports whether w has taken all unfinished jobs that must precede this one.
func (e *queueEntry) followsOnly(w *worker) bool {
	for i := range e.links {
		if prev := e.links[i].prev; prev != nil && prev.job.owner != w {
			return false
		}
	}
	return true
}

func (q *jobQueue) link(j *job) {
	if q.last == nil {
		q.last = map[envelope]*orderLink{}
	}
	j.links = make([]orderLink, 0, len(j.to))
	for i := range j.to {
		key := envelope{j.msg.From, j.to[i].Address}
		prev := q.last[key]
		if prev != nil && prev.job == j { // a repeated recipient
			continue
		}
		j.links = append(j.links, orderLink{job: j, envelope: key, prev: prev})
		l := &j.links[len(j.links)-1]
		q.last[key] = l
		if prev != nil {
			prev.next = l
			j.ahead++
		}
	}
}

// finish lets the jobs behind j go. j must not be waiting.
func (q *jobQueue) finish(j *job) {
	for _, l := range j.links {
		if l.prev != nil {
			l.prev.next = l.next
		}
		switch {
		case l.next != nil:
			q.advance(l.next, l.prev)
		case l.prev != nil:
			q.last[l.envelope] = l.prev
		default:
			delete(q.last, l.envelope)
		}
	}
	j.links, j.ahead = nil, 0
}

// advance makes l follow prev, which may be nil.
func (q *jobQueue) advance(l, prev *orderLink) {
	l.prev = prev
	if prev != nil {
		return
	}
	l.job.ahead--
	if l.job.ahead == 0 && l.job.isWaiting {
		q.free++
	}
}
