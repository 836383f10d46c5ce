package session

import (
	"time"

	"bsmtpd/mail"
)

// Config holds the settings of a session. They are part of delivery.Config.
type Config struct {
	ConnectionsPerAccount int           `key:"connections_per_account" default:"10" range:"1..50" doc:"Maximum number of connections to each route of a customer, including one for callouts if they are used. Some routers ban an address that opens more than ten. A route uses only as many as raise its rate, and its option /connections=N can lower the limit. With 1, messages go in order of arrival except after failures. With more, small mail passes large mail, and only mail from one sender to one recipient keeps its order." reload:"yes"`
	OutboundPort          int           `key:"outbound_port" default:"25" range:"1..65535" doc:"Destination port for outbound mail." reload:"yes"`
	ConnectTimeout        time.Duration `key:"connect_timeout" default:"10s" range:"1ms..5m" doc:"Timeout for connecting to one address." reload:"yes"`
	GreetingTimeout       time.Duration `key:"greeting_timeout" default:"5m" range:"1ms..1h" doc:"Timeout for the banner and for each reply before the first mail transaction (RFC 5321 section 4.5.3.2.1)." reload:"yes"`
	CommandTimeout        time.Duration `key:"command_timeout" default:"5m" range:"1ms..1h" doc:"Inactivity timeout during a mail transaction (RFC 5321 section 4.5.3.2)." reload:"yes"`
	DataTimeout           time.Duration `key:"data_timeout" default:"10m" range:"1ms..2h" doc:"Timeout for the reply to the end of message data (RFC 5321 section 4.5.3.2.6)." reload:"yes"`
	SessionLimit          time.Duration `key:"session_time_limit" default:"1h" range:"1s..7d" doc:"Time from its first connection after which a session starts no new messages. The queue is then scheduled for a new session. While one of an account's routes finishes a long transfer, the others continue." reload:"yes"`
	MessageLimit          time.Duration `key:"message_time_limit" default:"6h" range:"1s..7d" doc:"Time allowed after session_time_limit for messages in flight to finish. Sending 50 MB at 33.6 kbit/s takes three and a half hours." reload:"yes"`
	Linger                time.Duration `key:"linger" default:"200ms" range:"0s..5m" doc:"How long a session that delivers new or outbound mail waits for more after emptying its queue. It does not wait if other queues need its slot." reload:"yes"`
	WindowMessages        int           `key:"window_messages" default:"100" range:"1..10000" doc:"Maximum number of unacknowledged messages per connection. If the connection is lost, this many may be delivered twice." reload:"yes"`
	WindowBytes           mail.Size     `key:"window_bytes" default:"1MiB" range:"1B..1GiB" doc:"Maximum number of unacknowledged bytes per connection; a single message may exceed it. Below both limits, a connection sends only as much as fills its round trip." reload:"yes"`
	ClaimTTL              time.Duration `key:"claim_ttl" default:"10m" range:"10s..1d" doc:"How long a session's claim on a queue lasts without renewal. Once it expires, another session on any node can take over." reload:"yes"`
	ReportInterval        time.Duration `key:"report_interval" default:"50ms" range:"1ms..10s" doc:"Maximum time for which delivery results are batched before they are recorded." reload:"yes"`
	PixPause              time.Duration `key:"pix_pause" default:"200ms" range:"0s..1m" doc:"Delay before the last segment of a message sent through a PIX firewall, so that it is sent in a separate packet." reload:"yes"`
}
