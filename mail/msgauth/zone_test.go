package msgauth

import (
	"context"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/miekg/dns"
	"go.yaml.in/yaml/v3"

	"bsmtpd/host"
	"bsmtpd/test/external"
)

// zone is an in-memory host.DNS. The TXT value "!" simulates a server failure, and "?" a server that never answers.
type zone struct {
	txt      map[string][]string
	mx       map[string][]*net.MX
	a        map[string][]netip.Addr
	ptr      map[string][]string
	alias    map[string]string
	timesOut map[string]bool // names for which queries without matching records time out
	mu       sync.Mutex
	queries  []string
	latency  time.Duration // how long each answer takes
}

var _ host.DNS = (*zone)(nil)

// newZone builds a zone from TXT records written as "name text".
func newZone(lines ...string) *zone {
	z := &zone{txt: map[string][]string{}}
	for _, l := range lines {
		name, text, _ := strings.Cut(l, " ")
		z.txt[name] = append(z.txt[name], text)
	}
	return z
}

func queryZone[T any](ctx context.Context, z *zone, kind, name string, records map[string][]T) ([]T, error) {
	name = strings.ToLower(strings.TrimSuffix(name, "."))
	z.mu.Lock()
	z.queries = append(z.queries, kind+" "+name)
	z.mu.Unlock()
	if z.latency > 0 {
		select {
		case <-time.After(z.latency):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	if _, ok := dns.IsDomainName(name); !ok || strings.Contains(name, "..") || name == "" {
		return nil, host.NotFoundError(name, host.ErrNoName)
	}
	for range 10 {
		if z.alias[name] == "" {
			break
		}
		name = strings.ToLower(z.alias[name])
	}
	if list := records[name]; len(list) > 0 {
		return list, nil
	}
	if z.timesOut[name] {
		return nil, &net.DNSError{Err: "no answer", Name: name, IsTimeout: true}
	}
	if z.exists(name) {
		return nil, host.NotFoundError(name, host.ErrNoRecord)
	}
	return nil, host.NotFoundError(name, host.ErrNoName)
}

// exists reports whether name or any name below it has records (RFC 8020).
func (z *zone) exists(name string) bool {
	for _, names := range [][]string{keys(z.txt), keys(z.mx), keys(z.a), keys(z.alias)} {
		if slices.ContainsFunc(names, func(n string) bool { return n == name || strings.HasSuffix(n, "."+name) }) {
			return true
		}
	}
	return false
}

func keys[T any](m map[string]T) (out []string) {
	for k := range m {
		out = append(out, k)
	}
	return out
}

func (z *zone) TXT(ctx context.Context, name string) ([]string, error) {
	list, err := queryZone(ctx, z, "TXT", name, z.txt)
	if len(list) == 1 && list[0] == "!" {
		return nil, &net.DNSError{Err: "server failure", Name: name, IsTemporary: true}
	}
	if len(list) == 1 && list[0] == "?" {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return list, err
}

func (z *zone) MX(ctx context.Context, name string) ([]*net.MX, bool, error) {
	list, err := queryZone(ctx, z, "MX", name, z.mx)
	return list, false, err
}

func (z *zone) Addrs(ctx context.Context, name string) ([]netip.Addr, bool, error) {
	list, err := queryZone(ctx, z, "A", name, z.a)
	return list, false, err
}

func (z *zone) PTR(ctx context.Context, a netip.Addr) ([]string, error) {
	name, err := dns.ReverseAddr(a.String())
	if err != nil {
		return nil, err
	}
	return queryZone(ctx, z, "PTR", name, z.ptr)
}

// loadSuite reads the YAML documents of an external conformance test suite.
func loadSuite[T any](t testing.TB, file string) []T {
	t.Helper()
	path := external.Path(t, "corpus/standards/"+file)
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	var out []T
	d := yaml.NewDecoder(strings.NewReader(string(b)))
	for {
		var doc T
		if err := d.Decode(&doc); err != nil {
			if len(out) == 0 {
				t.Fatal(err)
			}
			return out
		}
		out = append(out, doc)
	}
}
