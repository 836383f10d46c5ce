package node

import (
	"maps"
	"net/http"

	"bsmtpd/account/mirror"
	"bsmtpd/cluster/consensus/leadership"
	"bsmtpd/cluster/objects/offload"
	"bsmtpd/delivery/dispatch"
	"bsmtpd/mail/dmarcreport"
	"bsmtpd/node/backup"
)

// rpcHandlers returns the handlers for RPCs from other nodes, in addition to the RPCs that package cluster serves.
func (n *Node) rpcHandlers() map[string]http.Handler {
	handlers := dispatch.Server{Node: n.opts.Config.Node.Name, Scheduler: n.scheduler.Load, Ready: n.ready.Load, Dispatcher: func() *dispatch.Dispatcher { return n.dispatcher }}.Handlers()
	handlers[leadership.Route] = http.HandlerFunc(n.serveTransfer)
	handlers[mirror.RPCPattern] = http.HandlerFunc(n.serveMirror)
	handlers[backup.Route] = http.HandlerFunc(n.serveBackupStatus)
	handlers[offload.Route] = http.HandlerFunc(n.serveObjects)
	handlers[dmarcreport.RPCPath] = http.HandlerFunc(n.serveDMARCReports)
	maps.Copy(handlers, n.traces.Handlers())
	maps.Copy(handlers, n.acme.Handlers())
	return handlers
}

// serveTransfer handles another node's RPC for a leadership transfer. It replies 503 unless this node is ready.
func (n *Node) serveTransfer(w http.ResponseWriter, r *http.Request) {
	if !n.ready.Load() {
		http.Error(w, "the node is starting or stopping", http.StatusServiceUnavailable)
		return
	}
	leadership.Serve(n.cluster, w, r)
}
