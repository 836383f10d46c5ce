package resolver

import (
	"sync"
	"time"
)

const (
	lapseLife = time.Hour // so long nobody tries a server's broken TLS again
	maxLapses = 10_000
)

// lapses remembers servers whose TLS is broken, so that not each message pays for finding out. It is
// about one domain's server: what it is for another one, that one's connection will tell.
type lapses struct {
	mu   sync.Mutex // guards list
	list map[[2]string]lapse
}

type lapse struct {
	until time.Time
	why   string
}

// why gives what was wrong; "": nothing that is known.
func (l *lapses) why(domain, server string, now time.Time) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	if e, ok := l.list[[2]string{domain, server}]; ok && now.Before(e.until) {
		return e.why
	}
	return ""
}

func (l *lapses) add(domain, server, why string, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.list == nil || len(l.list) >= maxLapses { // forgetting costs a handshake
		l.list = map[[2]string]lapse{}
	}
	l.list[[2]string{domain, server}] = lapse{now.Add(lapseLife), why}
}
