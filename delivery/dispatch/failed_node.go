package dispatch

import (
	"context"
	"net/http"

	"bsmtpd/internal/rpc"
	"bsmtpd/spool"
)

// failedNodePath is the RPC for delivery.Scheduler.FailedNode.
const failedNodePath = "/v1/failed-node"

func (s Server) serveFailedNode(w http.ResponseWriter, r *http.Request) {
	var q spool.QueueName
	if !rpc.ReadRequest(w, r, &q, maxMessageBytes) {
		return
	}
	node := ""
	if scheduler := s.Scheduler(); scheduler != nil {
		node = scheduler.FailedNode(q)
	}
	rpc.Respond(w, node)
}

// FailedNode calls delivery.Scheduler.FailedNode on the leader. It returns "" after an error.
func (d *Dispatcher) FailedNode(ctx context.Context, leader string, q spool.QueueName) (node string) {
	ctx, cancel := context.WithTimeout(ctx, d.queryTimeout)
	defer cancel()
	if err := rpc.Call(ctx, d.Client, http.MethodPost, leader, failedNodePath, q, &node, maxMessageBytes); err != nil {
		return ""
	}
	return node
}
