package node

import (
	"maps"
	"net/http"

	"bsmtpd/account/mirror"
	"bsmtpd/cluster/consensus/leadership"
	"bsmtpd/cluster/objects/offload"
	"bsmtpd/delivery/dispatch"
	"bsmtpd/mail/dmarcreport"
	"bsmtpd/mail/domaincheck"
	"bsmtpd/node/backup"
)

// rpcHandlers returns the handlers for RPCs from other nodes, in addition to the RPCs that package cluster serves.
func (n *Node) rpcHandlers() map[string]http.Handler {
	handlers := dispatch.Server{Node: n.opts.Config.Node.Name, Scheduler: n.scheduler.Load, Ready: n.isActive, Dispatcher: func() *dispatch.Dispatcher { return n.dispatcher }}.Handlers()
	handlers[leadership.Route] = n.serveIfReady(func(w http.ResponseWriter, r *http.Request) { leadership.Serve(n.cluster, w, r) })
	handlers[mirror.RPCPattern] = http.HandlerFunc(n.serveMirror)
	handlers[backup.Route] = n.serveIfReady(func(w http.ResponseWriter, r *http.Request) { n.backups.ServeStatus(w, r) })
	handlers[offload.Route] = n.serveIfReady(func(w http.ResponseWriter, r *http.Request) { n.objects.ServeHTTP(w, r) })
	handlers[dmarcreport.RPCPath] = n.serveIfReady(func(w http.ResponseWriter, r *http.Request) { n.dmarcReports.ServeHTTP(w, r) })
	handlers[domaincheck.RPCPath] = domaincheck.Handler(n.opts.Host.DNS)
	maps.Copy(handlers, n.traces.Handlers())
	maps.Copy(handlers, n.acme.Handlers())
	return handlers
}

// serveIfReady returns an RPC handler that calls serve if this node is ready, and otherwise replies 503. The services
// that serve uses do not exist yet when the handler is registered.
func (n *Node) serveIfReady(serve http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if !n.ready.Load() {
			http.Error(w, "the node is starting or stopping", http.StatusServiceUnavailable)
			return
		}
		serve(w, r)
	}
}
