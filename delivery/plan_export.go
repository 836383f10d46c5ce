package delivery

// These aliases export the plan for the simulation tests, which step the state machine and the plan in one
// goroutine.
type (
	// Plan decides which due queues are tried next.
	Plan = plan
	// PlanItem is a request for a delivery attempt for one queue.
	PlanItem = planItem
	// PlanLimits holds the concurrency limits of a Plan.
	PlanLimits = planLimits
)

// NewPlan returns an empty plan.
func NewPlan(l PlanLimits) *Plan { return newPlan(l, nil) }
