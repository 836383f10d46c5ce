package msgauth

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"strings"
	"sync"
	"time"

	"bsmtpd/host"
)

// How long an answer is believed. DNS tells us no times here, and an owner who changes a
// record will not wait longer than this.
const (
	foundTime  = 5 * time.Minute
	absentTime = time.Minute
	failedTime = 10 * time.Second // so that a dead server does not hold up each message

	questionTime = 5 * time.Second // for one question
)

// Octets of memory for answers, and what an answer takes beside its text.
const (
	answersBytes = 16 << 20
	answerBytes  = 400
)

// answers remembers TXT records. Half of its room has what was asked for last, the other
// half what was there before; when the first is full it becomes the second, whose answers
// are forgotten.
type answers struct {
	dns host.DNS

	mu         sync.Mutex // guards what follows; nobody waits for DNS while he holds it
	young, old map[string]answer
	bytes      int // of young
}

type answer struct {
	records []string
	err     error
	until   time.Time

	// Of a name of keys: to read one takes as long as to check a signature.
	key   key
	fault *fault
}

func newAnswers(dns host.DNS) *answers {
	return &answers{dns: dns, young: map[string]answer{}}
}

func (a *answers) recall(name string) (answer, bool) {
	now := time.Now()
	a.mu.Lock()
	defer a.mu.Unlock()
	if r, ok := a.young[name]; ok {
		return r, now.Before(r.until)
	}
	r, ok := a.old[name]
	if !ok || !now.Before(r.until) {
		return r, false
	}
	a.keep(name, r)
	return r, true
}

// keep remembers an answer; a.mu is held.
func (a *answers) keep(name string, r answer) {
	if was, again := a.young[name]; again {
		a.bytes -= was.size(name)
	}
	if a.bytes += r.size(name); a.bytes > answersBytes/2 {
		a.young, a.old, a.bytes = map[string]answer{}, a.young, r.size(name)
	}
	a.young[name] = r
}

func (r answer) size(name string) int {
	n := answerBytes + len(name)
	for _, s := range r.records {
		n += len(s) + 16
	}
	return n
}

// knows says that a question would not wait.
func (a *answers) knows(name string) bool {
	_, ok := a.recall(name)
	return ok
}

// TXT gives the records of a name in lower case. The error is one of a host.DNS.
func (a *answers) TXT(ctx context.Context, name string) ([]string, error) {
	r := a.ask(ctx, name)
	return r.records, r.err
}

func (a *answers) ask(ctx context.Context, name string) answer {
	if r, ok := a.recall(name); ok {
		return r
	}
	own, cancel := context.WithTimeout(ctx, questionTime)
	defer cancel()
	r := answer{}
	r.records, r.err = a.dns.TXT(own, name)
	life := foundTime
	switch {
	case host.IsNotFound(r.err):
		life, r.records = absentTime, nil
	case r.err != nil:
		life, r.records = failedTime, nil
	}
	if r.err != nil && ctx.Err() != nil {
		return r // it is the asker who had no more time, and that says nothing of the name
	}
	if strings.Contains(name, keysBelow) {
		r.key, r.fault = firstKey(r.records)
	}
	r.until = time.Now().Add(life)
	a.mu.Lock()
	defer a.mu.Unlock()
	a.keep(name, r)
	return r
}

// resolver is a host.DNS as package spf wants it. That knows no error but a *net.DNSError.
type resolver struct{ *answers }

func dnsError(err error) error {
	var d *net.DNSError
	switch {
	case err == nil:
		return nil
	case errors.As(err, &d) && d.IsNotFound:
		return d
	}
	return &net.DNSError{Err: err.Error(), UnwrapErr: err, IsTemporary: true}
}

func (r resolver) LookupTXT(ctx context.Context, name string) ([]string, error) {
	list, err := r.TXT(ctx, strings.ToLower(strings.TrimSuffix(name, ".")))
	for _, s := range list {
		if IsSPF(s) && checkSPF(s) != nil {
			return nil, errSyntax
		}
	}
	return list, dnsError(err)
}

func (r resolver) LookupMX(ctx context.Context, name string) ([]*net.MX, error) {
	ctx, cancel := context.WithTimeout(ctx, questionTime)
	defer cancel()
	list, _, err := r.dns.MX(ctx, name)
	return list, dnsError(err)
}

func (r resolver) LookupIPAddr(ctx context.Context, name string) ([]net.IPAddr, error) {
	ctx, cancel := context.WithTimeout(ctx, questionTime)
	defer cancel()
	list, _, err := r.dns.Addrs(ctx, name)
	out := make([]net.IPAddr, len(list))
	for i, a := range list {
		out[i].IP = a.AsSlice()
	}
	return out, dnsError(err)
}

func (r resolver) LookupAddr(ctx context.Context, addr string) ([]string, error) {
	a, err := netip.ParseAddr(addr)
	if err != nil {
		return nil, dnsError(err)
	}
	ctx, cancel := context.WithTimeout(ctx, questionTime)
	defer cancel()
	list, err := r.dns.Names(ctx, a)
	return list, dnsError(err)
}
