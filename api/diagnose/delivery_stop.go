package diagnose

import (
	"bsmtpd/api/endpoint"
	"bsmtpd/api/finding"
	"bsmtpd/api/wire"
	"bsmtpd/internal/i18n"
)

// DeliveryStop explains why no node delivers mail.
type DeliveryStop struct {
	Cause  string
	Advice string // with the command that helps

	IsLeaderless bool // this node has no leader, but the others may have one
}

// DeliveryStopFunc returns the fault that stops all deliveries, or nil. An operator's suspension is no fault. The
// function may be nil.
type DeliveryStopFunc func() *DeliveryStop

func (f DeliveryStopFunc) get() *DeliveryStop {
	if f == nil {
		return nil
	}
	return f()
}

func (s *DeliveryStop) summary() string {
	if s.IsLeaderless {
		return "deliveries have stopped, unless the other nodes form a quorum"
	}
	return "deliveries have stopped for all customers"
}

func (s *DeliveryStop) warning() string { return s.summary() + ": " + s.Cause + "; " + s.Advice }

// check returns the finding for an account's explanation, or nothing if s is nil. Customers do not get the cause.
func (s *DeliveryStop) check(caller endpoint.Caller) []finding.Finding {
	switch {
	case s == nil:
		return nil
	case caller.Account != "":
		return only(finding.Bad("delivery", "summary", s.summary(), "remedy", i18n.T("stays-queued")))
	}
	return only(finding.Bad("delivery", "summary", s.summary(), "cause", s.Cause, "remedy", s.Advice))
}

func (e *outboundExplainer) checkDeliveryStop() ([]finding.Finding, error) {
	return e.h.DeliveryStop.get().check(e.caller), nil
}

// checkDeliveryStop reports a DeliveryStop in the overview, unless checkLeader has reported its cause.
func (c *healthChecker) checkDeliveryStop() {
	stop := c.h.DeliveryStop.get()
	if stop == nil || stop.IsLeaderless {
		return
	}
	leader := "member/" + c.system.cluster.Leader
	c.report(wire.TopicDeliveryStopped, "scheduler", wire.Bad, leader, "Deliveries have stopped", stop.Cause, stop.Advice)
}
