package simtest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"time"

	"bsmtpd/account/move"
	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/node/backup"
	"bsmtpd/spool/body"
)

const (
	recoveryInvariant = 17 // its number in doc/reference/guarantees.md

	objectMarker   = "bsmtpd-objects.json"
	firstCloneNode = 21
	phaseTimeout   = 90 * time.Second // after which a fault strikes although its phase has not been reached
)

// side is the source or the destination of the move: a standalone server with its own object prefix and backup
// repository. A restore replaces its cluster ID and its object prefix.
type side struct {
	*World
	name      string
	resident  string  // an account that does not move
	images    []*disk // earlier copies of the disk
	restores  int
	isPutBack bool   // to a backup or an older disk image
	clone     *clone // nil if there is none

	hasLostMail    bool            // the last "objects repair" has listed lost messages
	isRepaired     bool            // it has listed none, and no backup has been made on advice since
	hasRemovedMail bool            // "objects repair --remove-lost" has been run
	usual          map[string]bool // the findings of "status" before any fault
}

func (s *side) node() *Node        { return s.cluster.nodes[0] }
func (s *side) repoPrefix() string { return s.name + "-backups/" }
func (s *side) clusterID() string  { return s.cluster.Instance().Cluster().Identity().Cluster }

// outgoing returns the record of the move at its source, or nil.
func (s *side) outgoing() *move.Outgoing {
	o, err := move.Reader{R: s.cluster.Instance().Cluster().Directory().R}.Outgoing(movedLogin)
	s.must("read the move", err)
	return o
}

// serves reports whether the moving account is open here.
func (s *side) serves() bool {
	dir := s.cluster.Instance().Cluster().Directory()
	account, err := dir.Account(movedLogin)
	s.must("read the account", err)
	return account != nil && !dir.IsFrozen(movedLogin)
}

// recoveryRun injects faults into moves, uploads and backups, and then has an operator follow the advice of "status".
type recoveryRun struct {
	source, destination *side
	proxy               *moveProxy
	bucket              *sharedBucket
	keepSeconds         int64 // for "account move --keep"

	// The number of draws from dataRNG depends on the order of goroutines. They must not change the faults of a seed.
	rng, dataRNG *rand.Rand

	clones    []*clone
	passwords map[string]string // for POP3, by login
	destroyed map[int]bool      // the messages whose last copy a fault has destroyed
	restored  map[string]storedMail

	mu      sync.Mutex // guards trigger
	trigger *trigger   // nil unless the scenario is waiting for a phase
}

// trigger holds the first request or reply that matches, until the scenario releases it.
type trigger struct {
	matches  func(event) bool
	reached  chan struct{}
	released chan struct{}
}

// event is a request of a move or a request to the bucket, or the reply to one.
type event struct {
	step    moveStep
	method  string
	key     string
	isReply bool
}

// newRecoveryRun adds the destination to a World whose node has not started. The caller must call close.
func newRecoveryRun(w *World) *recoveryRun {
	w.Store = w.newObjectStore()
	destination := newDestination(w, 1)
	destination.Store, destination.peers = w.Store, w.peers
	r := &recoveryRun{
		source:      &side{World: w, name: "source", resident: "bakker"},
		destination: &side{World: destination, name: "destination", resident: "visser"},
		proxy:       newMoveProxy(destination),
		rng:         w.random.stream("recovery"),
		dataRNG:     w.random.stream("recovery data"),
		passwords:   map[string]string{},
		destroyed:   map[int]bool{},
		restored:    map[string]storedMail{},
	}
	r.bucket = &sharedBucket{store: w.Store, announce: r.announce, limits: map[string]int{}, clones: map[netip.Addr]*cloneAccess{}, seen: map[string]bool{}}
	w.Store.intercept = r.bucket.intercept
	if r.rng.IntN(4) == 0 {
		r.keepSeconds = 120
	}
	for _, s := range r.sides() {
		c := s.Config
		useObjectStore(c)
		c.Objects.Prefix, c.Objects.MoveAfter = s.name+"-0/", 0
		c.Backup.Repo, c.Backup.S3 = "s3://"+objectBucket+"/"+s.repoPrefix(), c.Objects.Config
		c.Backup.Interval, c.Backup.Keep = 10*time.Minute, backup.Retention{Last: 3}
		c.Mailbox.POP3.Listen, c.Mailbox.PlaintextFrom = []string{"0.0.0.0:110"}, []string{senderAddr.String()}
	}
	w.Go(r.serveProxy)
	return r
}

// close leaves all nodes to the source's World.close.
func (r *recoveryRun) close() {
	r.proxy.close()
	nodes := &r.source.cluster.nodes
	*nodes = append(*nodes, r.destination.node())
	for _, c := range r.clones {
		*nodes = append(*nodes, c.node())
	}
}

func (r *recoveryRun) sides() []*side { return []*side{r.source, r.destination} }

func (r *recoveryRun) other(s *side) *side {
	if s == r.source {
		return r.destination
	}
	return r.source
}

// serveProxy announces the messages of the move. It counts the steps anew for each move.
func (r *recoveryRun) serveProxy() {
	counts := map[string]int{}
	for {
		select {
		case m := <-r.proxy.messages:
			if m.step.name == "check" && !m.isReply {
				clear(counts)
			}
			if !m.isReply {
				counts[m.step.name]++
			}
			e := event{step: moveStep{m.step.name, counts[m.step.name]}, isReply: m.isReply}
			go func() {
				defer close(m.released)
				r.announce(e)
			}()
		case <-r.source.done:
			return
		}
	}
}

// announce blocks while the scenario holds the event. It is safe for concurrent use.
func (r *recoveryRun) announce(e event) {
	r.mu.Lock()
	t := r.trigger
	if t == nil || !t.matches(e) {
		r.mu.Unlock()
		return
	}
	r.trigger = nil
	r.mu.Unlock()
	close(t.reached)
	select {
	case <-t.released:
	case <-r.source.done:
	}
}

func (r *recoveryRun) setTrigger(t *trigger) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.trigger = t
}

// setUp starts both servers. Each then has mail that is in the object store and in a backup, and mail that is newer.
func (r *recoveryRun) setUp() {
	r.source.AddRemoteMX(senderDomain) // would receive bounces
	for _, s := range r.sides() {
		s.Start()
		r.addAccount(s, s.resident)
		s.Objects("enable")
	}
	r.addAccount(r.source, movedLogin)
	r.source.must("send", r.source.Send(r.source.NewMessage(body.ChunkBytes+1000, movedMailbox)))
	r.sendMail()
	time.Sleep(10 * time.Second)
	r.takeCopies()
	r.sendMail()
	time.Sleep(10 * time.Second)
	for _, s := range r.sides() {
		s.usual = map[string]bool{}
		for _, finding := range s.status() {
			if s.usual[finding] = true; strings.Contains(finding, "backup") || strings.Contains(finding, "object") {
				s.Fatalf("before any fault, status reports: %s", finding)
			}
		}
	}
}

func (r *recoveryRun) addAccount(s *side, login string) {
	s.AddAccount(login)
	s.SetRefusing(login, true)
	s.mustCallAPI("account password", func(ctx context.Context, c *client.Client) error {
		p, err := c.SetPassword(ctx, mail.Login(login), "", wire.SetPassword{Scram: true}) // the cheapest kind of hash
		r.passwords[login] = p.Secret
		return err
	})
}

// sendMail sends a message to each mailbox, and one to the moving account's queue. They need not be accepted.
func (r *recoveryRun) sendMail() {
	for _, s := range r.sides() {
		r.send(s, s.resident+"@"+providerDomain)
		if s == r.source || s.serves() {
			r.send(s, movedMailbox)
			r.send(s, movedLogin)
		}
	}
}

func (r *recoveryRun) send(s *side, to string) *Message {
	m := r.source.NewMessage(smallMessageSize, to)
	s.sendFrom(r.source.senders, m)
	s.Logf("message %d for %s is sent to the %s: %s", m.Number, m.To[0], s.name, m.LastReply())
	return m
}

// takeCopies makes a backup and a disk image of both servers, for later faults.
func (r *recoveryRun) takeCopies() {
	for _, s := range r.sides() {
		s.images = append(s.images, s.node().disk.afterCrash(100, r.dataRNG))
		r.run(s, "backup create")
	}
}

// run runs a command of the operator's table on a server, and returns its output.
func (r *recoveryRun) run(s *side, command string) (string, error) { return r.prepare(s, command)() }

// start runs commands in the background, one after the other, whether they succeed or not.
func (r *recoveryRun) start(s *side, commands ...string) {
	var calls []func() (string, error)
	for _, command := range commands {
		calls = append(calls, r.prepare(s, command))
	}
	r.source.Go(func() {
		for _, call := range calls {
			call()
		}
	})
}

// phase is a moment in a move, an upload or a backup.
type phase struct {
	name    string
	matches func(*side, event) bool
	provoke func(*recoveryRun, *side) // starts the work that leads there
	prepare func(*recoveryRun)        // precedes provoke; may be nil
}

// recoveryPhases lists the phases. Those of a move are in order. Each has a request and a reply.
var recoveryPhases = append(movePhases(),
	storePhase("upload: marker", http.MethodPut, objectMarker),
	storePhase("upload: pack", http.MethodPut, "packs/"),
	storePhase("upload: read back", http.MethodGet, "packs/"),
	phase{name: "upload: delete", matches: storePhase("", http.MethodDelete, "packs/").matches, provoke: (*recoveryRun).emptyAPack},
	repoPhase("backup: lock", http.MethodPut, "locks/"),
	repoPhase("backup: pack", http.MethodPut, "packs/"),
	repoPhase("backup: state", http.MethodPut, "state/"),
	repoPhase("backup: manifest", http.MethodPut, "backups/"),
	repoPhase("backup: prune", http.MethodDelete, "backups/"),
)

func movePhases() (phases []phase) {
	for _, step := range moveSteps {
		phases = append(phases, phase{name: "move: " + step.String(), provoke: (*recoveryRun).beginMove,
			matches: func(_ *side, e event) bool { return e.step.name == step.name && e.step.nth >= step.nth }})
	}
	return append(phases, phase{name: "move: end", matches: func(_ *side, e event) bool { return e.step.name == "forward" },
		prepare: func(r *recoveryRun) {
			r.beginMove(nil)
			time.Sleep(10 * time.Second)
		},
		provoke: func(r *recoveryRun, _ *side) { r.start(r.source, "account move jansen --end-forwarding") }})
}

func storePhase(name, method, prefix string) phase {
	return phase{name: name, provoke: func(r *recoveryRun, _ *side) { r.sendMail() }, matches: func(s *side, e event) bool {
		return e.method == method && strings.HasPrefix(e.key, s.Config.Objects.Prefix+prefix)
	}}
}

func repoPhase(name, method, prefix string) phase {
	return phase{name: name,
		matches: func(s *side, e event) bool {
			return e.method == method && strings.HasPrefix(e.key, s.repoPrefix()+prefix)
		},
		provoke: func(r *recoveryRun, s *side) {
			r.sendMail()
			r.start(s, "backup create", "backup create", "backup prune --keep-last 2")
		}}
}

// beginMove starts the move, unless it has begun.
func (r *recoveryRun) beginMove(*side) {
	if r.canBeginMove() {
		r.start(r.source, r.moveCommand())
	}
}

func (r *recoveryRun) canBeginMove() bool {
	return r.source.serves() && !r.destination.serves() && !r.source.outgoing().IsActive()
}

func (r *recoveryRun) moveCommand() string {
	return fmt.Sprintf("account move %s --to %s --to-token-file FILE", movedLogin, r.proxy.url)
}

// emptyAPack has a message uploaded and delivered, so that its pack can be deleted.
func (r *recoveryRun) emptyAPack(s *side) {
	r.send(s, s.resident)
	time.Sleep(10 * time.Second)
	r.deliverQueue(s, s.resident)
	r.start(s, "objects compact")
}

// deliverQueue lets a customer's server accept mail for a moment.
func (r *recoveryRun) deliverQueue(s *side, login string) {
	s.SetRefusing(login, false)
	r.run(s, "queue retry account/"+login)
	time.Sleep(2 * time.Second)
	s.SetRefusing(login, true)
}

// reach provokes a phase at a side, and holds its request or reply until release is called. It calls previous,
// which releases the phase before, once it cannot miss the new one.
func (r *recoveryRun) reach(p phase, s *side, atReply bool, previous func()) (reached bool, release func()) {
	if p.prepare != nil {
		previous()
		p.prepare(r)
	}
	t := &trigger{reached: make(chan struct{}), released: make(chan struct{}),
		matches: func(e event) bool { return e.isReply == atReply && p.matches(s, e) }}
	r.setTrigger(t)
	defer r.setTrigger(nil)
	release = sync.OnceFunc(func() { close(t.released) })
	previous()
	p.provoke(r, s)
	for wait := 100 * time.Millisecond; wait < phaseTimeout; wait *= 3 {
		select {
		case <-t.reached:
			return true, release
		case <-time.After(wait):
			r.send(r.source, movedMailbox)
		}
	}
	return false, release
}
