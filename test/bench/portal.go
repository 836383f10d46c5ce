package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"strings"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// portalLatency measures the response times of operator and customer portal pages with the deep queue, just
// after a restart.
func portalLatency(ctx context.Context, b *bench) error {
	addr, err := freeAddr()
	if err != nil {
		return err
	}
	srv, err := stoppedDeepServer(ctx, b)
	if err != nil {
		return err
	}
	if err := srv.writeConfig(serverConfig{settings: map[string]any{"api.address": addr}}); err != nil {
		return err
	}
	defer srv.stop()
	if err := srv.launch(ctx); err != nil {
		return err
	}
	if err := srv.waitAllFailing(ctx); err != nil {
		return err
	}
	n := deepMessages(b)
	report := queueReport{b, srv.name()}
	login := accountLogin(srv.accounts / 2)
	prefix := formatNumber(float64(n)) + " queued for " + formatNumber(float64(srv.accounts)) + " accounts: "
	start := time.Now()
	staff, err := srv.portalLogin(ctx, addr, "marloes")
	if err != nil {
		return err
	}
	report.add(prefix+"login and first load of / after a restart", "ms", target{AtMost: 500}, time.Since(start).Seconds()*1000)
	customerClient, err := srv.portalLogin(ctx, addr, login)
	if err != nil {
		return err
	}
	id := ""
	for m, err := range srv.api.Messages(ctx, wire.Filter{Account: mail.Login(login)}, client.Page{Limit: 1}) {
		if err != nil {
			return err
		}
		id = m.QueueID
	}
	names := strings.NewReplacer("LOGIN", login, "DOMAIN", login+".example", "ID", id)
	return errors.Join(report.measurePages(ctx, prefix, staff, staffPages, names),
		report.measurePages(ctx, prefix, customerClient, customerPages, names),
		report.measurePages(ctx, prefix, staff, scanningPages, names))
}

// measurePages records the response times of the space-separated paths. A page that fails does not stop the others.
func (r queueReport) measurePages(ctx context.Context, prefix string, c *portalClient, paths string, names *strings.Replacer) (failures error) {
	for path := range strings.FieldsSeq(paths) {
		latencies, err := c.timePage(ctx, names.Replace(path))
		if err != nil {
			failures = errors.Join(failures, err)
			continue
		}
		r.b.measurements = append(r.b.measurements, measurement{Name: prefix + path, Unit: "ms", Target: target{AtMost: 100}, Bsmtpd: latencies,
			Note: "first load: " + formatNumber(latencies[0])})
	}
	return failures
}

// portalClient is an HTTP client with a portal session.
type portalClient struct {
	baseURL string
	http    *http.Client
}

// portalLogin generates a password for name and logs in to the portal. Unless name is a generated account's login,
// it is created as an operator.
func (s *populatedServer) portalLogin(ctx context.Context, addr, name string) (*portalClient, error) {
	password := ""
	if strings.HasPrefix(name, "c") {
		set, err := s.api.SetPassword(ctx, mail.Login(name), "", wire.SetPassword{})
		if err != nil {
			return nil, err
		}
		password = set.Secret
	} else {
		set, err := s.api.PutUser(ctx, name, wire.PutUser{Role: "operator", Generate: true})
		if err != nil {
			return nil, err
		}
		password = set.Secret
	}
	jar, err := cookiejar.New(nil)
	if err != nil {
		return nil, err
	}
	c := &portalClient{"http://" + addr, &http.Client{Jar: jar}}
	r, err := c.http.PostForm(c.baseURL+"/login", url.Values{"login": {name}, "password": {password}, "next": {"/"}})
	if err != nil {
		return nil, err
	}
	defer r.Body.Close()
	if r.StatusCode != http.StatusOK || strings.HasPrefix(r.Request.URL.Path, "/login") {
		return nil, fmt.Errorf("portal login failed for %s: %s %s", name, r.Status, r.Request.URL.Path)
	}
	return c, nil
}

// timePage requests a page 11 times and returns the time to the last byte of each response, in milliseconds.
func (c *portalClient) timePage(ctx context.Context, path string) (latencies []float64, err error) {
	for range 11 {
		start := time.Now()
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, c.baseURL+path, nil)
		if err != nil {
			return nil, err
		}
		r, err := c.http.Do(req)
		if err != nil {
			return nil, err
		}
		_, err = io.Copy(io.Discard, r.Body)
		r.Body.Close()
		if err != nil || r.StatusCode != http.StatusOK {
			return nil, fmt.Errorf("%s: %s, %v", path, r.Status, err)
		}
		latencies = append(latencies, time.Since(start).Seconds()*1000)
	}
	return latencies, nil
}
