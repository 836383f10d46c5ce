package diagnose

import (
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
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

// check returns the failed check for an account's explanation. Customers do not get the cause.
func (s *DeliveryStop) check(caller endpoint.Caller) wire.Check {
	if caller.Account != "" {
		return endpoint.NewCheck("delivery", wire.Bad, "the mail stays queued", "%s", s.summary())
	}
	return endpoint.NewCheck("delivery", wire.Bad, s.Advice, "%s: %s", s.summary(), s.Cause)
}

func (e *outboundExplainer) checkDeliveryStop() ([]wire.Check, error) {
	if stop := e.h.DeliveryStop.get(); stop != nil {
		return []wire.Check{stop.check(e.caller)}, nil
	}
	return nil, nil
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
