package outbound

import (
	"context"
	"sync"
	"time"
)

// Questions to DNS while a client waits. One that has no answer in time goes on, so that who asks
// again may find it.
const (
	patience     = 3 * time.Second        // a client waits so long for one answer,
	shortTemper  = 250 * time.Millisecond // and so long while DNS is slow:
	slowFor      = time.Minute            // since an answer was last late
	questionTime = 20 * time.Second

	maxQuestions = 200    // at a time
	maxAnswers   = 20_000 // that are remembered, some 4 MB
)

// How long an answer is believed.
const (
	goodTime    = 10 * time.Minute
	badTime     = time.Minute // its owner may have mended it
	unknownTime = 30 * time.Second
)

// asker asks DNS, and remembers what it makes of the answers. When half of its room is full, the
// other half is forgotten.
type asker struct {
	life context.Context // of all questions
	stop context.CancelFunc
	all  sync.WaitGroup // questions

	mu         sync.Mutex // guards the rest; nobody waits for DNS while he holds it
	young, old map[string]*answer
	open       int
	late       time.Time // an answer was, last
}

func newAsker() *asker {
	a := &asker{}
	a.life, a.stop = context.WithCancel(context.Background())
	return a
}

// close ends all questions; there are none afterwards.
func (a *asker) close() {
	a.mu.Lock()
	a.stop()
	a.mu.Unlock()
	a.all.Wait()
}

// answer is one, or the wait for it: its fields are written before done is closed.
type answer struct {
	done  chan struct{}
	says  string // in words of whoever asks
	known bool
	until time.Time
}

// fresh reports whether there is no need to ask again.
func (r *answer) fresh(now time.Time) bool {
	select {
	case <-r.done:
		return now.Before(r.until)
	default:
		return true
	}
}

// ask gives what question makes of DNS, or what it has made of it before under this name. Not
// known: there was no answer in time. question says for how long its answer is good, and 0 if there
// is none.
func (a *asker) ask(ctx context.Context, name string, question func(context.Context) (string, time.Duration)) (says string, known bool) {
	r, wait := a.begin(name, question)
	if r == nil {
		return "", false
	}
	late := time.NewTimer(wait)
	defer late.Stop()
	select {
	case <-r.done:
		return r.says, r.known
	case <-ctx.Done():
	case <-late.C:
		a.mu.Lock()
		defer a.mu.Unlock()
		a.late = time.Now()
	}
	return "", false
}

// begin finds an answer or asks; nil: there are too many questions already, or none any more. wait is how long the
// client may be held up.
func (a *asker) begin(name string, question func(context.Context) (string, time.Duration)) (r *answer, wait time.Duration) {
	now := time.Now()
	a.mu.Lock()
	defer a.mu.Unlock()
	if wait = patience; now.Sub(a.late) < slowFor {
		wait = shortTemper
	}
	if r = a.young[name]; r == nil {
		if r = a.old[name]; r != nil {
			a.keep(name, r)
		}
	}
	if r != nil && r.fresh(now) {
		return r, wait
	}
	if a.open >= maxQuestions || a.life.Err() != nil {
		return nil, 0
	}
	a.open++
	r = &answer{done: make(chan struct{})}
	a.keep(name, r)
	a.all.Go(func() { a.answer(r, question) })
	return r, wait
}

func (a *asker) answer(r *answer, question func(context.Context) (string, time.Duration)) {
	ctx, cancel := context.WithTimeout(a.life, questionTime)
	defer cancel()
	says, life := question(ctx)
	if r.known = life > 0; !r.known {
		life = unknownTime
	}
	r.says, r.until = says, time.Now().Add(life)
	close(r.done)
	a.mu.Lock()
	defer a.mu.Unlock()
	a.open--
}

// keep remembers an answer; a.mu is held.
func (a *asker) keep(name string, r *answer) {
	if len(a.young) >= maxAnswers/2 || a.young == nil {
		a.young, a.old = map[string]*answer{}, a.young
	}
	a.young[name] = r
}
