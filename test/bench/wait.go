package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// waitScenario measures how long a customer waits for their backlog after a login, with default concurrency.
type waitScenario struct {
	mail    backlog
	link    link
	site    customerSite
	limits  []waitLimit
	targets [len(drainNames)]waitTargets
}

// drainNames names the consecutive drains of one route. In the second, a server can use what it learned in the first.
var drainNames = [...]string{"first drain", "second drain"}

// customerSite is the customer's mail server in a waitScenario.
type customerSite interface {
	// open prepares the server for one drain, and returns its address.
	open() (addr string, err error)
	// close ends the drain, and returns what the server received since open.
	close() (receipts []receipt, peakConnections int, err error)
}

// waitLimit holds the waits, in seconds, that the link or the customer's server would allow an ideal sender.
type waitLimit struct {
	name  string
	waits []float64
}

// waitTargets holds the targets of one drain.
type waitTargets struct{ median, last, connections target }

// relativeWaitTargets returns targets for the waits as multiples of Postfix's.
func relativeWaitTargets(median, last float64) waitTargets {
	const noise = 0.05
	return waitTargets{median: target{FractionOfPostfix: median, Noise: noise}, last: target{FractionOfPostfix: last, Noise: noise}}
}

// waitMeasurements holds the results of one drain.
type waitMeasurements struct{ median, last, connections measurement }

func (w waitScenario) newMeasurements(drain int) waitMeasurements {
	name, targets := drainNames[drain], w.targets[drain]
	return waitMeasurements{
		median:      measurement{Name: name + ": median wait", Unit: "s", Target: targets.median, Note: w.describeLimits(median)},
		last:        measurement{Name: name + ": wait for the last message", Unit: "s", Target: targets.last, Note: w.describeLimits(slices.Max)},
		connections: measurement{Name: name + ": peak connections", Target: targets.connections},
	}
}

// describeLimits returns a note with the given statistic of each limit.
func (w waitScenario) describeLimits(statistic func([]float64) float64) string {
	var notes []string
	for _, l := range w.limits {
		notes = append(notes, fmt.Sprintf("%s %s s", l.name, formatNumber(statistic(l.waits))))
	}
	return strings.Join(notes, "; ")
}

func (w waitScenario) run(ctx context.Context, b *bench) error {
	route, err := freeAddr()
	if err != nil {
		return err
	}
	config := serverConfig{route: route, settings: map[string]any{
		"spool.login_window":            "0s", // otherwise the second login would be debounced
		"delivery.sessions_per_network": 20,   // the default
	}}
	var results [len(drainNames)]waitMeasurements
	for drain := range results {
		results[drain] = w.newMeasurements(drain)
	}
	err = b.runRounds(ctx, config, func(ctx context.Context, srv server, round int) error {
		logins, err := newLoginReporter(srv)
		if err != nil {
			return err
		}
		defer logins.close()
		for drain, name := range drainNames {
			waits, connections, err := w.drain(ctx, srv, route, logins)
			if err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
			b.logf("    round %d, %s, %s: median %.2f s, last %.2f s, peak connections %d",
				round+1, srv.name(), name, median(waits), slices.Max(waits), connections)
			results[drain].median.add(srv.name(), median(waits))
			results[drain].last.add(srv.name(), slices.Max(waits))
			results[drain].connections.add(srv.name(), float64(connections))
		}
		return nil
	})
	for _, r := range results {
		b.measurements = append(b.measurements, r.median, r.last, r.connections)
	}
	return err
}

// drain queues the backlog while route refuses connections, and then brings the customer online until it is
// delivered. It returns each message's wait in seconds.
func (w waitScenario) drain(ctx context.Context, srv server, route string, logins loginReporter) (waits []float64, peakConnections int, err error) {
	if err := w.mail.send(ctx, srv.addr(), 1); err != nil {
		return nil, 0, err
	}
	if err := waitDeferred(ctx, srv, len(w.mail)); err != nil {
		return nil, 0, err
	}
	siteAddr, err := w.site.open()
	if err != nil {
		return nil, 0, err
	}
	loginAt, errOnline := w.stayOnline(ctx, srv, route, siteAddr, logins)
	receipts, peakConnections, errSite := w.site.close()
	if err := errors.Join(errOnline, errSite); err != nil {
		return nil, 0, err
	}
	if waits, err = w.mail.waits(loginAt, receipts); err != nil {
		return nil, 0, err
	}
	if srv.name() == "bsmtpd" { // Postfix promises no order
		err = w.mail.checkOrder(waits)
	}
	return waits, peakConnections, err
}

// stayOnline connects route to siteAddr and logs the customer in. When the queue is empty, it logs them out and
// disconnects the link.
func (w waitScenario) stayOnline(ctx context.Context, srv server, route, siteAddr string, logins loginReporter) (loginAt time.Time, err error) {
	s, err := startShaper(route, siteAddr, w.link)
	if err != nil {
		return loginAt, err
	}
	defer s.stop()
	if loginAt, err = logins.login(ctx); err != nil {
		return loginAt, err
	}
	if err := waitEmpty(ctx, srv); err != nil {
		return loginAt, err
	}
	// A session that is disconnected before its QUIT could count as a failure in the next drain.
	if err := waitIdle(ctx, srv); err != nil {
		return loginAt, err
	}
	return loginAt, logins.logout(ctx)
}
