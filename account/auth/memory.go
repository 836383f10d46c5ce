package auth

import (
	"crypto/hmac"
	"crypto/sha256"
	"strconv"
	"sync"
	"time"
)

// memory knows which passwords were right and which were wrong. A proof is a keyed digest of the
// client, the hash that is kept of his password, and what he said; the key dies with the process. So
// nothing in it can be turned back, and once the password is changed or removed, nothing in it counts.
type memory struct {
	key []byte

	mu    sync.Mutex // guards the rest
	young map[proof]verdict
	old   map[proof]verdict // those before; they go when young is full
}

type proof [sha256.Size]byte

type answer uint8

const (
	unseen answer = iota
	wrong
	right
)

type verdict struct {
	answer answer
	brief  bool // it was somebody else's word
	at     time.Time
}

const (
	maxProofs = 50_000      // of each age: some 10 MB at most
	briefly   = time.Minute // for what others have said
)

func (m *memory) init(key []byte) { m.key, m.young = key, map[proof]verdict{} }

func (m *memory) proof(who *client, password string) (p proof) {
	name := "?" + who.typed
	if who.account != nil { // the creation time keeps a reused login from accepting a cached RADIUS password
		name = who.Client.String() + " " + strconv.FormatInt(int64(who.account.Created), 10)
	}
	h := hmac.New(sha256.New, m.key)
	for _, s := range []string{name, string(who.hash), password} {
		h.Write([]byte(s))
		h.Write([]byte{0})
	}
	return proof(h.Sum(nil))
}

// recall gives what is known. A right password is believed for so long; a wrong one stays wrong.
func (m *memory) recall(p proof, believed time.Duration) answer {
	m.mu.Lock()
	defer m.mu.Unlock()
	v, ok := m.young[p]
	if !ok {
		v = m.old[p]
	}
	if v.answer == right {
		if v.brief {
			believed = min(believed, briefly)
		}
		if time.Since(v.at) >= believed {
			return unseen
		}
	}
	if v.answer == wrong && v.brief && time.Since(v.at) >= briefly {
		return unseen
	}
	return v.answer
}

// note keeps an answer; false: it was known before, so it is no new guess.
func (m *memory) note(p proof, a answer, brief bool) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	was := m.young[p].answer
	if was == unseen {
		was = m.old[p].answer
	}
	if len(m.young) >= maxProofs {
		m.young, m.old = map[proof]verdict{}, m.young
	}
	m.young[p] = verdict{a, brief, time.Now()}
	return was != a
}
