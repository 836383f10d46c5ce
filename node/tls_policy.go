package node

import (
	"bytes"
	"context"
	"fmt"

	"bsmtpd/cluster"
	"bsmtpd/cluster/machine"
	"bsmtpd/delivery/notice"
	"bsmtpd/filter/outbound"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/mail/tlspolicy/resolver"
	"bsmtpd/node/config"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
)

// tlsPolicyConfig returns the TLS policy settings for outbound mail.
func tlsPolicyConfig(c *config.Config) resolver.Config {
	networks, _ := smtpclient.ParseOwnNetworks(c.Delivery.OwnNetworks) // already validated with the configuration
	return resolver.Config{AlwaysTLS: c.Delivery.AlwaysTLS, OwnNetworks: networks, Contact: mail.Address(c.Delivery.TLSReports)}
}

// hasSmarthost reports whether all outbound mail is sent through a smarthost.
func (n *Node) hasSmarthost() bool {
	if p := n.scheduler.Load(); p != nil {
		return p.HasSmarthost()
	}
	return n.opts.Config.Delivery.Smarthost != ""
}

// tlsReportQueue connects the sender of TLS reports to DKIM signing and the queue.
type tlsReportQueue struct {
	cluster *cluster.Node
	signer  *outbound.Checker
	router  notice.Router
}

// sendReport signs and queues a TLS-RPT report. No bounce is sent if its delivery fails.
func (q tlsReportQueue) sendReport(ctx context.Context, from, to mail.Address, body []byte) error {
	if version, err := q.cluster.CommonProtocol(); err != nil || version < machine.RequiredProtocol(machine.EnqueueRelayed{}) {
		return mail.Fail(mail.Unavailable, "a cluster node runs an older version that does not support TLS reports")
	}
	signature, err := q.signer.Signature(ctx, from.Domain(), body) // required by RFC 8460 section 3
	if err != nil {
		return err
	}
	body = append([]byte(signature), body...)
	dest, isLocal, err := q.router.Resolve(to)
	if err != nil {
		return err
	}
	if !isLocal {
		dest.Queue = spool.OutboundQueue(to.Domain())
	}
	out, err := q.cluster.StoreMessage(ctx, intake.Message{Mail: spool.EnqueueFiltered{
		Enqueue: spool.Enqueue{Envelope: mail.Envelope{From: from}, Size: int64(len(body)),
			Targets: []spool.Target{{Queue: dest.Queue, To: []mail.Recipient{{Address: to, Notify: mail.NotifyNever}}}}},
		Copies: []spool.Copy{{TLS: mail.TLSOptional}},
	}}, bytes.NewReader(body), nil)
	if err == nil && out.ID == 0 {
		err = fmt.Errorf("queue %s did not accept the report", dest.Queue)
	}
	return err
}
