package acme

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"
)

func TestRefusedOrderIsRepeatedAfterRetryAfter(t *testing.T) {
	for name, c := range map[string]struct {
		status       int
		kind, header string
		want         time.Duration
	}{
		"seconds":      {429, "rateLimited", "3600", time.Hour},
		"date":         {503, "serverInternal", "Sat, 01 Jan 2000 10:00:00 GMT", 10 * time.Hour},
		"other status": {403, "rateLimited", "3600", time.Hour},
		"short":        {500, "serverInternal", "60", time.Minute},
		"backoff":      {429, "rateLimited", "120", 5 * time.Minute},
		"too long":     {429, "rateLimited", "99999999999999999999999", day},
		"invalid":      {429, "rateLimited", "-1", 5 * time.Minute},
	} {
		runWithCA(t, name, func(f *fixture) {
			f.ca.intercept = func(r caRequest) {
				if r.path == "/order" && r.count == 1 {
					r.refuse(c.status, c.kind, c.header)
				}
			}
			f.restart()
			f.sleep(2 * day)
			f.ca.wantRequests("/order", 0, c.want)
			f.wantWarning("")
		})
	}
}

func TestRetryAfterOutlastsReloadsAndRestarts(t *testing.T) {
	runWithCA(t, "long", func(f *fixture) {
		f.ca.intercept = func(r caRequest) {
			if r.path == "/account" {
				r.refuse(503, "serverInternal", "86400")
			}
		}
		for range 3 {
			f.restart()
			f.m.RetryNow()
			f.sleep(time.Hour)
		}
		f.wantWarning("serverInternal: refused)")
		f.wantWarning("none before 2000-01-02 00:00")
		f.ca.wantRequests("/account", 0)
	})
	runWithCA(t, "short and repeated", func(f *fixture) {
		const s = time.Second
		f.ca.intercept = func(r caRequest) {
			if r.path == "/order" && r.count < 5 {
				r.refuse(429, "rateLimited", "10")
			}
		}
		f.restart()
		f.sleep(35 * s)
		f.wantWarning("rateLimited")
		f.m.RetryNow()
		f.sleep(day)
		f.ca.wantRequests("/order", 0, 10*s, 20*s, 30*s, 40*s)
	})
}

func TestPollingFollowsRetryAfterWithinLimits(t *testing.T) {
	for header, want := range map[string]time.Duration{
		"15": 15 * time.Second, "Sat Jan  1 00:02:00 2000": 2 * time.Minute, "0": time.Second, "soon": time.Second, "86400": 4 * time.Minute,
	} {
		runWithCA(t, header, func(f *fixture) {
			f.ca.intercept = func(r caRequest) {
				if r.path == "/finalize" {
					r.reply(header, object{"status": "processing"})
				}
			}
			f.restart()
			f.sleep(time.Hour)
			f.wantOrders(want)
		})
	}
}

func TestSlowValidationMayUseTheWholeOrderTimeout(t *testing.T) {
	runWithCA(t, "two long intervals", func(f *fixture) {
		f.ca.intercept = func(r caRequest) {
			switch {
			case r.path != "/authz":
				failValidation(r)
			case r.count <= 3:
				r.reply("240", object{"status": "pending", "challenges": []object{{"type": http01, "url": caURL + "/http"}}})
			default:
				r.reply("", object{"status": "valid"})
			}
		}
		f.restart()
		f.sleep(time.Hour)
		f.wantOrders(8*time.Minute + time.Second)
	})
}

func FuzzParseRetryAfter(f *testing.F) {
	f.Add("4294967296", "")
	f.Add("Sat, 01 Jan 2000 10:00:00 GMT", "Sat, 01 Jan 2000 11:00:00 GMT")
	f.Add("Sat, 01 Jan 2000 10:00:00 GMT", "Sat, 01 Jan 2000 10:00:00 GMT")
	f.Fuzz(func(t *testing.T, value, date string) {
		delay, valid := parseRetryAfter(http.Header{"Retry-After": {value}, "Date": {date}}, time.Time{})
		_, err := http.ParseTime(date)
		if wantZero := !valid || err == nil && value == date; delay < 0 || delay > maxRetryAfter || wantZero && delay != 0 {
			t.Errorf("got %s, %t", delay, valid)
		}
	})
}

func TestSingleUseAccountBinding(t *testing.T) {
	for name, c := range map[string]struct {
		allowsLookup, losesURL bool
		warning                string
	}{
		"stored URL": {},
		"lookup":     {allowsLookup: true, losesURL: true},
		"neither":    {losesURL: true, warning: "unauthorized: refused; check acme.eab_key_id and acme.eab_key, and give each node its own"},
	} {
		runWithCA(t, name, func(f *fixture) {
			f.cfg.Email, f.cfg.EABKeyID, f.cfg.EABKey = "postmaster@example.com", "id", "a2V5"
			f.ca.intercept = func(r caRequest) {
				switch {
				case r.path != "/account", c.allowsLookup && r.count > 1 && r.payload["onlyReturnExisting"] == true:
				case r.payload["externalAccountBinding"] == nil || r.payload["contact"] == nil:
					r.refuse(400, "externalAccountRequired", "")
				case r.count > 1:
					r.refuse(401, "unauthorized", "")
				}
			}
			f.restart()
			f.wantOrders(0)
			if c.losesURL {
				f.write(accountsFile, "null")
			}
			f.restart()
			f.sleep(60 * day)
			f.wantWarning(c.warning)
		})
	}
}

func TestRenewalDoesNotDependOnRegisteringAgain(t *testing.T) {
	for kind, status := range map[string]int{"serverInternal": 500, "rateLimited": 429} {
		runWithCA(t, kind, func(f *fixture) {
			f.ca.intercept = func(r caRequest) {
				if r.path == "/account" && r.count > 1 && r.payload["onlyReturnExisting"] != true {
					r.refuse(status, kind, "")
				}
			}
			f.restart()
			f.sleep(61 * day)
			f.wantWarning("")
		})
	}
}

// failValidation makes a mockCA require a challenge, which fails.
func failValidation(r caRequest) {
	switch {
	case r.path == "/order":
		r.reply("", object{"status": "pending", "authorizations": []string{caURL + "/authz"}})
	case r.path == "/authz" && r.count%2 == 1:
		r.reply("", object{"status": "pending", "challenges": []object{{"type": http01, "url": caURL + "/http"}, {"type": tlsALPN01, "url": caURL + "/tls"}}})
	case r.path == "/authz":
		r.reply("", object{"status": "invalid", "challenges": []object{{"type": http01, "error": object{"type": "connection"}}}})
	}
}

func TestChallengeIsOrderedOnlyIfANodeListens(t *testing.T) {
	runWithCA(t, "only http-01", func(f *fixture) {
		f.ca.intercept = failValidation
		f.restart()
		f.sleep(time.Minute)
		f.ca.wantRequests("/order", 0)
		f.wantWarning("port 80 must be forwarded to 127.0.0.1:8080")
		f.wantWarning("nothing listens for tls-alpn-01: to use it, set acme.listen_tls")
	})
	runWithCA(t, "external account", func(f *fixture) {
		f.ca.listen, f.ca.intercept, f.cfg.EABKeyID, f.cfg.EABKey = nil, failValidation, "id", "a2V5"
		f.restart()
		f.sleep(time.Minute)
		f.ca.wantRequests("/http")
		f.ca.wantRequests("/tls")
		f.wantWarning("nothing listens for http-01")
	})
	for name, remedy := range map[string]func(f *fixture, peer *Manager){
		"freed port":           func(f *fixture, _ *Manager) { f.ca.listen = []string{":80"} },
		"validated in advance": func(f *fixture, _ *Manager) { f.cfg.EABKeyID, f.cfg.EABKey = "id", "a2V5" },
		"another node":         func(_ *fixture, peer *Manager) { peer.deps.TLSAddrs = []string{":8443"} },
		"older node": func(f *fixture, _ *Manager) {
			f.ca.peer = transportFunc(func(*httptest.ResponseRecorder, *http.Request) {})
		},
	} {
		runWithCA(t, name, func(f *fixture) {
			peer := f.newManager()
			f.ca.listen, f.ca.peer = nil, testCluster{"mx2": peer}
			f.restart()
			f.sleep(day)
			f.ca.wantRequests("/account")
			f.wantWarning("no order was placed: nothing listens for http-01: to use it, set acme.listen ")
			remedy(f, peer)
			f.restart()
			f.wantOrders(day)
		})
	}
}
