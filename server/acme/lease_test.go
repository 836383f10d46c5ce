package acme

import (
	"context"
	"crypto/tls"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	acmeapi "github.com/mholt/acmez/v3/acme"
)

// testCluster passes RPCs between managers. A nil manager is an unreachable node.
type testCluster map[string]*Manager

func (c testCluster) RoundTrip(r *http.Request) (*http.Response, error) {
	if c[r.URL.Host] == nil {
		return nil, errors.New("unreachable")
	}
	w := httptest.NewRecorder()
	c[r.URL.Host].serveLease(w, r)
	return w.Result(), nil
}

func TestNodesOrderOneAtATime(t *testing.T) {
	runFixture(t, func(f *fixture) {
		t, ctx := f.t, context.Background()
		cluster := testCluster{"b": f.newManager(), "c": f.newManager()}
		for name, peer := range map[string]string{"b": "c", "c": "b"} {
			cluster[name].deps.Node = name
			cluster[name].deps.Peers = func() (*http.Client, []string) { return &http.Client{Transport: cluster}, []string{peer, "a"} }
		}
		get := func(token string) *httptest.ResponseRecorder {
			w := httptest.NewRecorder()
			cluster["b"].challenges.ServeHTTP(w, httptest.NewRequest("GET", "/.well-known/acme-challenge/"+token, nil))
			return w
		}
		first, _ := cluster["c"].acquireLease(ctx, time.Hour/6)
		first.Present(ctx, acmeapi.Challenge{Type: http01, Token: "token", KeyAuthorization: "token.thumbprint"})
		first.Wait(ctx, acmeapi.Challenge{})
		acquired := make(chan time.Time, 1)
		go func() {
			cluster["b"].acquireLease(ctx, time.Hour/6) // never released, as if the node died
			acquired <- time.Now()
		}()
		f.sleep(time.Minute)
		if len(acquired) > 0 || get("token").Body.String() != "token.thumbprint" || get("other").Code != http.StatusNotFound {
			t.Fatal("the waiting node should answer only the other node's challenge")
		}
		first.release(ctx)
		since := <-acquired
		synctest.Wait()
		if time.Since(f.began) > 2*time.Minute || get("token").Code != http.StatusNotFound {
			t.Error("releasing the lease should end it and its challenges")
		}
		cluster["c"].acquireLease(ctx, time.Minute)
		if waited := time.Since(since); waited != time.Hour/6 {
			t.Errorf("waited %s for the lease of a dead node", waited)
		}
	})
}

func TestChallengeCertificateIsOnlyForTheCA(t *testing.T) {
	var table challengeTable
	table.update(leaseRequest{Node: "a", TTL: time.Hour, Challenges: []challenge{{Type: tlsALPN01, Name: "mx.example.com", KeyAuthorization: "k"}}})
	for _, c := range []struct {
		name, protocol      string
		wantConfig, wantErr bool
	}{
		{"MX.example.com", "acme-tls/1", true, false},
		{"other.example.com", "acme-tls/1", false, true},
		{"mx.example.com", "imap", false, false},
	} {
		conf, err := table.tlsConfig(&tls.ClientHelloInfo{ServerName: c.name, SupportedProtos: []string{c.protocol}})
		if (conf != nil) != c.wantConfig || (err != nil) != c.wantErr {
			t.Errorf("%+v: got a configuration: %t, error %v", c, conf != nil, err)
		}
	}
}
