package session

import (
	"context"
	"io"
	"slices"
	"strings"

	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/mail/replyclass"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/mail/smtptrace"
	"bsmtpd/spool"
)

// A fallback route gets mail only while no SMTP session can be established with the route. It is rarely used, so its
// users and limits may be out of date. It therefore never bounces mail: what it refuses waits for the route.

// connectOrFallBack connects to a server of t, or else to its fallback. If both fail, the error is that of t.
func (a *attempt) connectOrFallBack(ctx context.Context, t smtpclient.Target) (*conn, *smtpclient.ConnectError) {
	c, connErr := a.client.connect(ctx, t)
	if connErr == nil || t.Fallback == nil || len(t.Exclude) > 0 || ctx.Err() != nil { // an excluded server was reachable
		return c, connErr
	}
	a.watchdog.recordProgress()
	smtptrace.FromContext(ctx).Note(connErr.Error() + "; trying the fallback route " + t.Fallback.Name)
	c, fallbackErr := a.client.connect(ctx, *t.Fallback)
	if fallbackErr != nil {
		connErr.AddFallback(fallbackErr)
		return nil, connErr
	}
	a.deps.Log.Info("the route is unreachable; using the fallback route", "queue", a.queue, "route", t.Name, "fallback", t.Fallback.Name, "error", connErr.Error())
	c.isFallback, c.LastServer = true, true
	c.mainError = connErr
	return c, nil
}

// awaitMainRoute records that mail stays queued after the fallback at c, so that the main route keeps its fast retries.
func (a *attempt) awaitMainRoute(c *conn) {
	a.scopes.wantsRetry.Store(true)
	a.status.update(func(n *progress) {
		n.mainError = c.mainError
		n.hasWaiting = true
		n.answered++
	})
}

// showMainRoute replaces the fallback's refusal with the error of the main route.
func (p *progress) showMainRoute() {
	if e := p.mainError; e != nil {
		p.setError(e.Error(), e.Fault())
		p.remote, p.banner = e.Remote, e.Banner
	}
}

// admitAtFallback removes the recipients from j that the fallback has refused and that are due only at the main route.
// It reports whether any are left.
func (a *attempt) admitAtFallback(j *job, c *conn) bool {
	j.to = slices.DeleteFunc(j.to, func(r spool.Recipient) bool {
		d := &r.Deferral
		if !d.History.AtFallback || a.rules.isExempt(&j.msg, d) {
			return false
		}
		isDue := a.rules.readinessAtLastServer(&j.msg, &r) <= optional
		if isDue && isRejectedAddress(d) {
			isDue = a.addresses.choose(&postponedMessage{readiness: due, to: []mail.Address{r.Address}}) >= 0
		}
		if !isDue {
			a.awaitMainRoute(c)
			a.recordNotDue(&j.msg, d)
		}
		return !isDue
	})
	return len(j.to) > 0
}

// recordUnfitForFallback defers recipients whose message cannot be sent to the fallback, for example because of its size.
func (a *attempt) recordUnfitForFallback(c *conn, j *job, results []spool.RecipientResult) {
	a.awaitMainRoute(c)
	for i := range results {
		h := &results[i].Deferral.History
		h.Stage = uint8(replyclass.Hello)
		h.AtFallback = true
		if results[i].Status == spool.Failed {
			results[i].Reply = fallbackDeferral("the fallback route cannot take the message: " + results[i].Reply.Text)
		}
	}
	a.results.recordLocal(j, deferFailures(results))
}

// deferFailures turns the permanent failures at a fallback route into deferrals.
func deferFailures(results []spool.RecipientResult) []spool.RecipientResult {
	for i := range results {
		if results[i].Status == spool.Failed {
			results[i].Status = spool.Deferred
		}
	}
	return results
}

func fallbackDeferral(reason string) mail.Reply {
	return mail.Reply{Status: mail.Status{4, 4, 1}, Text: smtpclient.Printable("the route is unreachable, and "+reason, spool.MaxReplyTextBytes)}
}

// checkFallbackLoop reports whether a job may be sent over the connection. A fallback server that follows the
// domain's MX records returns the mail to this server. Such a message is deferred, because it would otherwise
// circulate until a hop limit bounces it.
func (p *pipeline) checkFallbackLoop(j *job) bool {
	if !p.c.isFallback {
		return true
	}
	r, err := p.openBody(j)
	if err != nil {
		p.onBodyError(j, err)
		return false
	}
	defer r.Close()
	if len(earlierPasses(r)) == 0 {
		return true
	}
	p.recordLocal(j, j.uniformResults(spool.Deferred, fallbackDeferral("the fallback route is not used because the message has already returned to this server once (mail loop)")))
	return false
}

// earlierPasses returns the further Received headers of the node that wrote a message's first one. The node's name is
// taken from the header, because any node of a cluster may have received the message.
func earlierPasses(message io.Reader) []string {
	received := mimeparse.Open(message, mimeparse.Primary).Header.All("Received")
	byHost := func(header string) string {
		words := strings.Fields(header)
		for i := 2; i+2 < len(words); i++ { // skip "from HELO"
			if words[i] == "by" && words[i+2] == "with" {
				return words[i+1]
			}
		}
		return ""
	}
	if len(received) == 0 {
		return nil
	}
	node := byHost(received[0])
	return slices.DeleteFunc(received[1:], func(h string) bool { return node == "" || byHost(h) != node })
}
