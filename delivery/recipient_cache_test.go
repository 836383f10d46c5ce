package delivery

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
)

// fakeRecipientCache records the calls to RecordPush.
type fakeRecipientCache struct {
	mu       sync.Mutex // guards recorded
	recorded []string
}

func (cache *fakeRecipientCache) RecordPush(login mail.Login, to mail.Address, reply mail.Reply) {
	cache.mu.Lock()
	defer cache.mu.Unlock()
	cache.recorded = append(cache.recorded, fmt.Sprintf("%s %s %d", login, to.Local(), reply.Code))
}

// Only replies that show whether a particular recipient exists are cached. Rejections of all recipients or of a
// message are not.
func TestPushesUpdateRecipientCache(t *testing.T) {
	for name, c := range map[string]struct {
		filtered bool
		reject   func(line string) string
		want     []string
	}{
		"one is unknown": {true, func(line string) string {
			if strings.HasPrefix(line, "RCPT TO:<piet@") {
				return "550 5.1.1 User unknown"
			}
			return ""
		}, []string{"jansen info 250", "jansen piet 0", "jansen piet 550"}},
		"one is full": {true, func(line string) string {
			if strings.HasPrefix(line, "RCPT TO:<piet@") {
				return "552 5.2.2 Mailbox full"
			}
			return ""
		}, []string{"jansen info 250"}},
		"all are unknown": {true, func(line string) string {
			if strings.HasPrefix(line, "RCPT") {
				return "550 5.1.1 User unknown"
			}
			return ""
		}, nil},
		"not requested": {false, func(string) string { return "" }, nil},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				cache := &fakeRecipientCache{}
				f.scheduler.RecipientCache = cache
				f.addCustomer(&fakeMX{script: func(_ *mxConn, line string) (string, bool) { r := c.reject(line); return r, r != "" }})
				f.dir.putAccount("jansen", directory.Account{Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.10")}, Filtered: c.filtered})
				f.enqueueFor("jansen", "to one\r\n", "info@jansen.example")
				f.advance(time.Minute)
				f.enqueueFor("jansen", "to another\r\n", "piet@jansen.example")
				f.advance(time.Minute)
				cache.mu.Lock()
				defer cache.mu.Unlock()
				slices.Sort(cache.recorded)
				if !slices.Equal(cache.recorded, c.want) {
					t.Errorf("recorded %q, want %q", cache.recorded, c.want)
				}
			})
		})
	}
}

// Damaged records can leave a queue without its account. The mail follows the domain's route, but the cache is not
// updated, because it is unknown whether filtering is enabled.
func TestMissingAccountDoesNotUpdateRecipientCache(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		cache := &fakeRecipientCache{}
		f.scheduler.RecipientCache = cache
		f.serve(customerAddr, &fakeMX{})
		f.dir.putDomain("jansen.example", "jansen", nexthop.Route{Host: "192.0.2.10", Port: 25})
		f.enqueueFor("jansen", "hello\r\n")
		f.advance(time.Minute)
		if left := f.wantQueued("account/jansen", 0); len(left) != 0 || len(cache.recorded) != 0 {
			t.Errorf("%d messages are queued; recorded %q", len(left), cache.recorded)
		}
	})
}
