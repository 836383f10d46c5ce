package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"strings"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// pages looks at the pages as operators and customers do, with 100,000 accounts and 1,000,000 messages.
func pages(ctx context.Context, b *bench) error {
	c := &crowd{newBsmtpd(b), size(b, 100_000, 1000)}
	n := size(b, 1_000_000, 10_000)
	d := depth{b, c.name()}
	defer c.stop()
	at, err := freeAddr()
	if err != nil {
		return err
	}
	if err := c.start(ctx, setup{hold: true, settings: map[string]any{"api.address": at}}); err != nil {
		return err
	}
	down, err := freeAddr()
	if err != nil {
		return err
	}
	if err := c.enrol(ctx, func(int) string { return down }); err != nil {
		return err
	}
	f := &fill{addrs: []string{c.smtp}, connections: 64, length: deepLength, to: func(i int) string { return crowdAddress(i % c.size) }}
	if err := f.bring(ctx, 0, n, nil); err != nil {
		return err
	}
	if err := c.allFailing(ctx); err != nil {
		return err
	}
	one := crowdLogin(c.size / 2)
	what := number(float64(n)) + " queued for " + number(float64(c.size)) + " accounts: "
	began := time.Now()
	staff, err := c.visitor(ctx, at, "marloes")
	if err != nil {
		return err
	}
	d.add(what+"login and first load of / after a minute", "ms", target{}, time.Since(began).Seconds()*1000)
	his, err := c.visitor(ctx, at, one)
	if err != nil {
		return err
	}
	for _, p := range []struct {
		who  *visitor
		path string
	}{
		{staff, "/"}, {staff, "/queues"}, {staff, "/queues?by=message"}, {staff, "/find?q=info%40" + one + ".example"}, {staff, "/customers"}, {staff, "/customers/" + one},
		{staff, "/history"}, {staff, "/quarantine"}, {staff, "/audit"}, {his, "/my/"}, {his, "/my/history"}, {his, "/my/quarantine"},
	} {
		took, err := p.who.looks(ctx, p.path)
		if err != nil {
			return err
		}
		d.add(what+strings.ReplaceAll(p.path, one, "LOGIN"), "ms", target{AtMost: 100}, took...)
	}
	return nil
}

// visitor is somebody with a browser.
type visitor struct {
	base string
	http *http.Client
}

// visitor logs an operator or a customer in.
func (c *crowd) visitor(ctx context.Context, at, name string) (*visitor, error) {
	password := ""
	if strings.HasPrefix(name, "c0") {
		set, err := c.api.SetPassword(ctx, mail.Login(name), "", wire.SetPassword{})
		if err != nil {
			return nil, err
		}
		password = set.Secret
	} else {
		set, err := c.api.PutPerson(ctx, name, wire.PutPerson{Role: "operator", Generate: true})
		if err != nil {
			return nil, err
		}
		password = set.Secret
	}
	jar, err := cookiejar.New(nil)
	if err != nil {
		return nil, err
	}
	v := &visitor{"http://" + at, &http.Client{Jar: jar}}
	r, err := v.http.PostForm(v.base+"/login", url.Values{"login": {name}, "password": {password}, "next": {"/"}})
	if err != nil {
		return nil, err
	}
	defer r.Body.Close()
	if r.StatusCode != http.StatusOK || strings.HasPrefix(r.Request.URL.Path, "/login") {
		return nil, fmt.Errorf("portal login failed for %s: %s %s", name, r.Status, r.Request.URL.Path)
	}
	return v, nil
}

// looks takes the time of a page from the click to its last byte, in milliseconds.
func (v *visitor) looks(ctx context.Context, path string) (took []float64, err error) {
	for range 11 {
		began := time.Now()
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, v.base+path, nil)
		if err != nil {
			return nil, err
		}
		r, err := v.http.Do(req)
		if err != nil {
			return nil, err
		}
		_, err = io.Copy(io.Discard, r.Body)
		r.Body.Close()
		if err != nil || r.StatusCode != http.StatusOK {
			return nil, fmt.Errorf("%s: %s, %v", path, r.Status, err)
		}
		took = append(took, time.Since(began).Seconds()*1000)
	}
	return took, nil
}
