package spool

import (
	"bytes"
	"io"
	"slices"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// state is the content of all records, read independently of the code under test.
type state struct {
	queues      map[QueueName]Queue
	sched       map[QueueName][]mail.Time
	messages    map[Item]Message
	idIndex     map[Item]bool
	expiry      map[Item]mail.Time
	dsns        map[DSNKey]PendingDSN
	trash       map[Item]TrashEntry
	trashExpiry map[Item]mail.Time
	trashIndex  map[Item]bool // excludes entries in the legacy layout
	bodies      map[BodyID]bodyRecord
	staged      map[BodyID]mail.Time
	chunks      map[BodyID][]int
}

// bodyRecord mirrors the reference count record under B/. A body without such a record has one chunk and one
// reference.
type bodyRecord struct {
	Refs   int       `cbor:"1,keyasint,omitempty"`
	Chunks int       `cbor:"2,keyasint"`
	Size   int64     `cbor:"3,keyasint,omitempty"`
	Staged mail.Time `cbor:"4,keyasint,omitempty"`
}

// firstChunkKey returns the key of a body's first chunk.
func firstChunkKey(id BodyID) []byte { return append(appendU64([]byte("b/"), uint64(id)), 0, 0, 0, 0) }

func (fx *fixture) readState() *state {
	fx.Helper()
	r := &state{map[QueueName]Queue{}, map[QueueName][]mail.Time{}, map[Item]Message{}, map[Item]bool{}, map[Item]mail.Time{},
		map[DSNKey]PendingDSN{}, map[Item]TrashEntry{}, map[Item]mail.Time{}, map[Item]bool{}, map[BodyID]bodyRecord{}, map[BodyID]mail.Time{}, map[BodyID][]int{}}
	var err error
	for k, v := range fx.db.Scan([]byte{0}, []byte{0xff}, &err) {
		kind, rest, ok := bytes.Cut(k, []byte("/"))
		if !ok {
			fx.Fatalf("a row %q without a prefix", k)
		}
		fx.readRecord(r, string(kind), slices.Clone(rest), v)
	}
	if err != nil {
		fx.Fatalf("scan: %v", err)
	}
	return r
}

func (fx *fixture) readRecord(r *state, kind string, k, v []byte) {
	fx.Helper()
	num := func() (n uint64) {
		if len(k) < 8 {
			fx.Fatalf("a key of kind %s is too short: %q", kind, k)
		}
		n, k, _ = cutU64(k)
		return n
	}
	decode := func(to any) {
		if err := kv.Decode(v, to); err != nil {
			fx.Fatalf("row %s/%q: %v", kind, k, err)
		}
	}
	switch kind {
	case "q":
		q := Queue{Name: QueueName(k)}
		decode(&q)
		r.queues[q.Name] = q
	case "qr":
		decode(new(Split))
	case "qo":
		decode(new(Downtime))
	case "s":
		at := mail.Time(num())
		r.sched[QueueName(k)] = append(r.sched[QueueName(k)], at)
		if q := fx.queue(QueueName(k)); q.Next == at && (len(v) != 1 || Cause(v[0]) != q.Cause) {
			fx.Errorf("schedule row of %s has cause %v, the queue %v", k, v, q.Cause)
		}
	case "m":
		name, id, _ := bytes.Cut(k, []byte{0})
		k = id
		m := Message{Queue: QueueName(name), ID: mail.ID(num())}
		decode(&m)
		r.messages[Item{m.Queue, m.ID}] = m
	case "i":
		id := mail.ID(num())
		r.idIndex[Item{QueueName(k), id}] = true
	case "e", "te":
		at, id := mail.Time(num()), mail.ID(num())
		to, it := r.expiry, Item{QueueName(k), id}
		if kind == "te" {
			to = r.trashExpiry
		}
		if _, dup := to[it]; dup {
			fx.Errorf("%s/ has two rows for %v", kind, it)
		}
		to[it] = at
	case "B":
		var body bodyRecord
		decode(&body)
		r.bodies[BodyID(num())] = body
	case "b":
		id := BodyID(num())
		r.chunks[id] = append(r.chunks[id], int(k[0])<<24|int(k[1])<<16|int(k[2])<<8|int(k[3]))
	case "g":
		at, id := mail.Time(num()), BodyID(num())
		r.staged[id] = at
	case "o":
		key := DSNKey{ID: mail.ID(num()), Seq: num()}
		key.Queue = QueueName(k)
		var dsn PendingDSN
		decode(&dsn)
		r.dsns[key] = dsn
	case "tr":
		it := Item{ID: mail.ID(num())}
		it.Queue = QueueName(k)
		var entry TrashEntry
		decode(&entry)
		r.trash[it] = entry
	case "tq":
		name, id, _ := bytes.Cut(k, []byte{0})
		k = id
		it := Item{Queue: QueueName(name), ID: mail.ID(num())}
		var entry TrashEntry
		decode(&entry)
		if _, dup := r.trash[it]; dup {
			fx.Errorf("%v is in the trash twice", it)
		}
		r.trash[it] = entry
	case "ti":
		id := mail.ID(num())
		r.trashIndex[Item{QueueName(k), id}] = true
	case "qt":
		var t DeliveryProblem
		decode(&t)
	case "ag":
		decode(new(DomainLifetimes))
	case "qd":
		decode(new(DigestPosition))
	case "x", "xe", "w", "br", "qa":
	default:
		fx.Errorf("a row of unknown kind %s/%q", kind, k)
	}
}

// checkInvariants checks the conditions that must hold after every command, and returns the state that it read.
func (fx *fixture) checkInvariants() *state {
	fx.Helper()
	r := fx.readState()
	fx.checkQueues(r)
	fx.checkSchedule(r)
	fx.checkIndexes(r)
	fx.checkBodies(r)
	fx.checkVerify()
	if n, err := fx.reader().CountUnscheduled(); n != 0 || err != nil {
		fx.Errorf("%d queues with mail have no next event (B24), %v", n, err)
	}
	return r
}

// checkQueues checks that queue totals and quota usage match the messages.
func (fx *fixture) checkQueues(r *state) {
	fx.Helper()
	count := map[QueueName]usage{}
	used := map[mail.Login]usage{}
	held := map[QueueName]int64{}
	for it, m := range r.messages {
		c, u := count[it.Queue], used[it.Queue.Login()]
		count[it.Queue] = usage{c.bytes + m.Size, c.messages + 1}
		if !it.Queue.IsQuarantine() {
			used[it.Queue.Login()] = usage{u.bytes + m.Size, u.messages + 1}
		}
		if m.Hold != nil {
			held[it.Queue]++
		}
		if len(m.To) == 0 {
			fx.Errorf("message %v is queued without recipients", it)
		}
		if _, ok := r.queues[it.Queue]; !ok {
			fx.Errorf("message %v is in a queue that has no record", it)
		}
	}
	for name, q := range r.queues {
		if (usage{q.Bytes, q.Messages}) != count[name] {
			fx.Errorf("queue %s counts %d messages of %d bytes; its messages are %+v", name, q.Messages, q.Bytes, count[name])
		}
		if q.Held != held[name] {
			fx.Errorf("queue %s counts %d messages with a hold; there are %d", name, q.Held, held[name])
		}
		// otherwise the scheduler still visits the queue
		if name.IsOutbound() && q.Messages == 0 && q.Hold == nil && (q.Claim == nil || q.Next == 0) {
			fx.Errorf("the row of the empty queue %s is still there", name)
		}
	}
	delete(used, "") // outbound queues have no account
	for login := range fx.limits {
		if used[login] != fx.used[login] {
			fx.Errorf("account %s was charged %+v; its messages are %+v", login, fx.used[login], used[login])
		}
	}
}

// checkSchedule checks that each queue awaiting delivery has a next attempt and exactly one schedule record.
func (fx *fixture) checkSchedule(r *state) {
	fx.Helper()
	for name, at := range r.sched {
		if q, ok := r.queues[name]; !ok || len(at) != 1 || at[0] != q.Next {
			fx.Errorf("queue %s (row: %v) is to be tried at %d but has schedule rows at %v", name, ok, q.Next, at)
		}
	}
	for name, q := range r.queues {
		switch {
		case q.Next != 0 && len(r.sched[name]) != 1:
			fx.Errorf("queue %s is to be tried at %d and has no schedule row", name, q.Next)
		case q.Next != 0 && !name.IsPushed():
			fx.Errorf("queue %s, which is never pushed, is to be tried", name)
		case q.isClaimed(fx.now) && q.Next != q.Claim.Until:
			fx.Errorf("queue %s is claimed until %d but scheduled at %d: a dead session would go undetected", name, q.Claim.Until, q.Next)
		case q.Next == 0 && q.Messages > 0 && name.IsPushed() && !(q.isHeld(fx.now) && q.Hold.Until == 0):
			fx.Errorf("queue %s holds %d messages and has no next event", name, q.Messages)
		case q.Next != 0 && q.Messages == 0 && q.Claim == nil:
			fx.Errorf("queue %s is empty and to be tried at %d", name, q.Next)
		case name.IsAccount() && q.Messages > 0 && !q.isClaimed(fx.now) && !q.isHeld(fx.now) && q.Next > fx.now.Add(fx.settings.Retry):
			fx.Errorf("queue %s is tried only in %v, later than the %v of B3", name, q.Next.Sub(fx.now), fx.settings.Retry)
		}
	}
}

// checkIndexes checks that the indexes match the messages and the trash.
func (fx *fixture) checkIndexes(r *state) {
	fx.Helper()
	for it, m := range r.messages {
		if !r.idIndex[it] {
			fx.Errorf("message %v is not in the ID index", it)
		}
		if m.Expires != r.expiry[it] {
			fx.Errorf("message %v expires at %d; its expiry row says %d", it, m.Expires, r.expiry[it])
		}
	}
	for it := range r.idIndex {
		if _, ok := r.messages[it]; !ok {
			fx.Errorf("the ID index lists nonexistent message %v", it)
		}
	}
	for it := range r.expiry {
		if _, ok := r.messages[it]; !ok {
			fx.Errorf("there is an expiry row for %v, which is not there", it)
		}
	}
	for it, entry := range r.trash {
		if r.trashExpiry[it] != entry.Until {
			fx.Errorf("removed message %v is kept until %d; its expiry row says %d", it, entry.Until, r.trashExpiry[it])
		}
		if rest, ok := r.messages[it]; ok {
			for _, to := range rest.To {
				if slices.ContainsFunc(entry.Message.To, func(r Recipient) bool { return r.Address == to.Address }) {
					fx.Errorf("message %v for %s is queued and removed at once", it, to.Address)
				}
			}
		}
	}
	for it := range r.trashIndex {
		if _, ok := r.trash[it]; !ok {
			fx.Errorf("the index says that message %v is in the trash; it is not", it)
		}
	}
	if len(r.trashExpiry) != len(r.trash) {
		fx.Errorf("%d removed messages, %d expiry rows of such", len(r.trash), len(r.trashExpiry))
	}
}

// checkBodies checks that all reference counts are correct and that no body is leaked.
func (fx *fixture) checkBodies(r *state) {
	fx.Helper()
	refs := map[BodyID]int{}
	size := map[BodyID]int64{}
	for _, m := range r.messages {
		refs[m.Body]++
		size[m.Body] = m.BodySize()
	}
	for _, dsn := range r.dsns {
		refs[dsn.Body]++
		size[dsn.Body] = dsn.Size
	}
	for _, entry := range r.trash {
		refs[entry.Message.Body]++
		size[entry.Message.Body] = entry.Message.BodySize()
	}
	for id, n := range refs {
		record, ok := r.bodies[id]
		if !ok {
			record = bodyRecord{Refs: 1, Chunks: 1}
		}
		if record.Refs != n || record.Staged != 0 {
			fx.Errorf("body %s is used %d times: %+v", id, n, record)
		}
		if !slices.Equal(r.chunks[id], upTo(record.Chunks)) {
			fx.Errorf("body %s has chunks %v; its row says %d", id, r.chunks[id], record.Chunks)
		}
		if got := len(fx.readBody(id)); int64(got) != size[id] {
			fx.Errorf("body %s has %d bytes, its message says %d", id, got, size[id])
		}
	}
	for id, record := range r.bodies {
		if refs[id] > 0 {
			continue
		}
		if at, ok := r.staged[id]; !ok || record.Refs != 0 || record.Staged != at || !slices.Equal(r.chunks[id], upTo(record.Chunks)) {
			fx.Errorf("unreferenced body %s, staged until %d: %+v with chunks %v", id, at, record, r.chunks[id])
		}
	}
	for id := range r.chunks {
		if _, ok := r.bodies[id]; !ok && refs[id] == 0 {
			fx.Errorf("body %s was left behind", id)
		}
	}
	for id := range r.staged {
		if record := r.bodies[id]; record.Staged == 0 {
			fx.Errorf("there is an expiry row for body %s, which is not staged", id)
		}
	}
}

func upTo(n int) (out []int) {
	for i := range n {
		out = append(out, i)
	}
	return out
}

func (fx *fixture) readBody(id BodyID) string {
	fx.Helper()
	r, err := fx.reader().OpenBody(id)
	if err != nil {
		fx.Fatalf("body %s: %v", id, err)
	}
	got, err := io.ReadAll(r)
	if err != nil {
		fx.Errorf("body %s: %v", id, err)
	}
	var copied bytes.Buffer
	r, _ = fx.reader().OpenBody(id)
	if _, err := io.Copy(&copied, r); err != nil || copied.String() != string(got) {
		fx.Errorf("body %s: copied %q, %v; read %q", id, copied.String(), err, got)
	}
	whole, _ := fx.db.Get(firstChunkKey(id))
	switch small, err := fx.reader().ReadSmall(&Message{Body: id, Size: int64(len(got))}); {
	case err != nil, (small != nil) != (len(whole) == 1+len(got)), small != nil && string(small) != string(got):
		fx.Errorf("body %s: as a small one %q, %v; read %q", id, small, err, got)
	}
	return string(got)
}

const month = 30 * 24 * time.Hour
