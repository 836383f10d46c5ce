package node

import (
	"bytes"
	"context"
	"fmt"
	"slices"

	"bsmtpd/cluster"
	"bsmtpd/delivery/notice"
	"bsmtpd/filter/outbound"
	"bsmtpd/mail"
	"bsmtpd/mail/dmarcreport"
	"bsmtpd/node/config"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
)

// reportQueue connects the senders of TLS and DMARC reports to DKIM signing and the queue.
type reportQueue struct {
	cluster *cluster.Node
	signer  *outbound.Checker
	router  notice.Router
}

func (n *Node) reportQueue() reportQueue {
	return reportQueue{cluster: n.cluster, signer: n.outbound, router: n.noticeRouter()}
}

// enqueue signs and queues a report. No bounce is sent if its delivery fails.
func (q reportQueue) enqueue(ctx context.Context, targets []spool.Target, from mail.Address, body []byte, c spool.Copy) (mail.ID, error) {
	signature, err := q.signer.Signature(ctx, from.Domain(), body) // RFC 8460 section 3, RFC 7489 section 7.2.1.1
	if err != nil {
		return 0, err
	}
	body = append([]byte(signature), body...)
	out, err := q.cluster.StoreMessage(ctx, intake.Message{Source: intake.Report, Mail: spool.EnqueueFiltered{
		Enqueue: spool.Enqueue{Envelope: mail.Envelope{From: from}, Size: int64(len(body)), Targets: targets},
		Copies:  slices.Repeat([]spool.Copy{c}, len(targets)),
	}}, bytes.NewReader(body), nil)
	if err == nil && out.ID == 0 {
		err = fmt.Errorf("queue %s did not accept the report", targets[0].Queue)
	}
	return out.ID, err
}

// sendTLSReport queues a TLS-RPT report, which is delivered even if the recipient's TLS policy is not met.
func (q reportQueue) sendTLSReport(ctx context.Context, from, to mail.Address, body []byte) error {
	rcpts, err := q.router.To(to)
	if err == nil {
		_, err = q.enqueue(ctx, rcpts.To, from, body, spool.Copy{TLS: mail.TLSOptional})
	}
	return err
}

// maxReportBacklog is the length of an outbound queue at which no DMARC report is added to it.
const maxReportBacklog = 50

// sendDMARCReport queues a DMARC aggregate report, unless the recipient's domain has a backlog. The report could
// then delay customers' mail, or add to reports that nobody accepts.
func (q reportQueue) sendDMARCReport(ctx context.Context, from, to mail.Address, body []byte) (mail.ID, error) {
	rcpts, err := q.router.To(to)
	if err != nil {
		return 0, err
	}
	for _, target := range rcpts.To {
		queue, _, err := q.cluster.Spool().Queue(target.Queue)
		if err != nil {
			return 0, err
		}
		if target.Queue.IsOutbound() && queue.Messages >= maxReportBacklog {
			return 0, fmt.Errorf("%d messages are already waiting for %s", queue.Messages, target.Queue.Domain())
		}
	}
	return q.enqueue(ctx, rcpts.To, from, body, spool.Copy{})
}

// buildDMARCReporter creates the sender of DMARC aggregate reports. It needs the filter and the outbound checks.
func (n *Node) buildDMARCReporter(c *config.Config) {
	files, dir := n.cluster.DMARCStore()
	n.dmarcReports = dmarcreport.New(c.Filter.DMARCReportSender(), dmarcreport.Deps{
		Host: n.opts.Host, DNS: n.filter.DNS, FS: files, Dir: dir, Node: c.Node.Name,
		Admit: n.admitDMARCReports, Enqueue: n.reportQueue().sendDMARCReport, Log: n.log, Metrics: n.reg,
	})
}

// maxDomainsPerSession is the number of remote domains with queued mail, per delivery session, at which DMARC reports
// pause. Senders choose the destinations of reports, and retries to unresponsive ones would occupy the sessions.
const maxDomainsPerSession = 10

// admitDMARCReports returns an error while the node accepts no mail, half of the delivery sessions are in use, or mail
// is queued for too many domains.
func (n *Node) admitDMARCReports() error {
	if err := n.admit(); err != nil {
		return err
	}
	totals, err := n.cluster.Spool().Totals(n.cluster.Now())
	if err != nil {
		return err
	}
	sessions := n.appliedConfig.Load().Delivery.Sessions
	if n.cluster.Client() != nil {
		sessions *= 1 + len(n.cluster.PeerNames())
	}
	if 2*totals.Active >= sessions {
		return fmt.Errorf("%d of %d delivery sessions are in use", totals.Active, sessions)
	}
	if totals.Outbound.Queues >= maxDomainsPerSession*sessions {
		return fmt.Errorf("mail is already waiting for %d remote domains", totals.Outbound.Queues)
	}
	return nil
}
