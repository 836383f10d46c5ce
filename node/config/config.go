// Package config loads, validates and watches the configuration. [Load] reads a [Config] from the sources in
// [Options] and reports errors as [Problems]. A [Watcher] reloads it when it changes.
//
// Each package that has settings declares a Config struct whose fields have the tags key, default, range, doc,
// reload, secret and path. This package's Config combines them. The tags determine the file's structure, the
// environment variable names, the defaults and doc/reference/config.md. A range, such as 1s..5m, holds the lowest and
// highest value of an integer, duration or size outside a list.
//
// A field may be a string, bool, integer, float64, time.Duration, mail.Size or any type with UnmarshalText, a list
// of these, a struct (a section) or a list of structs. A field without a key tag is not a setting.
package config

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"bsmtpd/account/auth"
	"bsmtpd/account/directory"
	"bsmtpd/account/dnswatch"
	"bsmtpd/account/events/webhook"
	"bsmtpd/account/mirror"
	"bsmtpd/account/port25/enforcer"
	"bsmtpd/api"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/cluster/members/pki"
	"bsmtpd/cluster/objects/offload"
	"bsmtpd/delivery"
	"bsmtpd/delivery/bounce"
	"bsmtpd/delivery/forward"
	"bsmtpd/delivery/ippool/monitor"
	"bsmtpd/filter"
	"bsmtpd/filter/outbound"
	"bsmtpd/mail"
	"bsmtpd/node/backup"
	"bsmtpd/portal"
	"bsmtpd/server/acme"
	"bsmtpd/server/loginevents"
	"bsmtpd/server/mailbox"
	"bsmtpd/server/pickup"
	"bsmtpd/server/smtpd"
	"bsmtpd/spool"
)

// Config holds all settings of a node.
type Config struct {
	Node Node `key:"node" doc:"The node's identity, data directory, logging and storage."`

	SMTPD    smtpd.Config       `key:"smtpd" doc:"The MX listener, which receives inbound mail."`
	Relay    Relay              `key:"relay" doc:"The relay (smarthost) for customers' outbound mail. See doc/howto/relay.md."`
	Filter   filter.Config      `key:"filter" doc:"Spam, virus and attachment filtering before mail is accepted. See doc/howto/filter.md."`
	Login    loginevents.Config `key:"login" doc:"Login events, which report that a customer is online. The HTTP hook is part of the API."`
	Delivery delivery.Config    `key:"delivery" doc:"SMTP delivery to customers' servers (push) and to remote domains (outbound)."`
	Mailbox  mailbox.Config     `key:"mailbox" doc:"POP3 and IMAP access to customers' mail. See doc/howto/customers.md."`
	Mirror   mirror.Config      `key:"mirror" doc:"MailMirror keeps encrypted copies of a domain's mail for resending. See doc/howto/mirror.md."`
	Port25   enforcer.Config    `key:"port25" doc:"Open relay tests of customers' servers, and port 25 filtering on dial-up lines. See doc/howto/port25.md."`
	Bounce   bounce.Config      `key:"bounce" doc:"Bounces and other delivery status notifications (DSN, RFC 3464)."`
	API      api.Config         `key:"api" doc:"The HTTP API, which serves the command line, hooks, the portal and metrics. The admin socket in the data directory is always enabled."`

	ACME acme.Config `key:"acme" doc:"Automatic TLS certificates for all listeners that have no tls_cert. See doc/howto/tls.md."`

	Portal portal.Config `key:"portal" doc:"The web portal for staff and customers, served at api.address. See doc/howto/portal.md."`

	DNSWatch dnswatch.Config `key:"dnswatch" doc:"DNS monitoring of customer domains, with notifications to customers. In a cluster, the leader's settings apply. See doc/howto/accounts.md."`

	Events webhook.Config `key:"events" doc:"Account event feeds and webhooks. Use the same settings on all nodes. See doc/reference/api.md."`

	Auth auth.Config `key:"auth" doc:"Customer authentication by username and password. Set passwords with \"bsmtpd account password\"."`

	Backup backup.Config `key:"backup" doc:"Scheduled, incremental backups. In a cluster, one of the nodes that have a repository makes each backup. See doc/howto/backup.md."`

	Objects offload.Config `key:"objects" doc:"An S3-compatible object store for message bodies, so that the cluster holds more mail than one disk. Name the same bucket and prefix on all nodes. See doc/howto/object-storage.md."`

	Spool   Spool   `key:"spool" doc:"Retry schedules and queue lifetimes. In a cluster, the leader's settings apply to every node."`
	History History `key:"history" doc:"The message history, which records the outcome of each message for \"bsmtpd history search\"."`
	Quota   Quota   `key:"quota" doc:"Default storage quotas, covering mailbox and queue together, for accounts without their own quota. In a cluster, the leader's settings apply to every node."`

	warnings           []string
	requestedListeners []string // see UnboundWarnings
}

// Warnings describes settings that are valid but that the operator should change.
func (c *Config) Warnings() []string { return c.warnings }

// configSchema returns the schema of Config, which must not be modified. Most commands never need it.
var configSchema = sync.OnceValue(func() *schema { return schemaOf(reflect.TypeFor[Config]()) })

// Check validates the constraints between sections. Each section validates its own settings.
func (c Config) Check() error {
	var errs validator
	errs.uniqueAddresses("smtpd.listen", c.SMTPD.Listen, "api.address", c.API.Address, "node.cluster.listen", c.Node.Cluster.Listen)
	var relayOnly []string
	for _, a := range c.Relay.Listen {
		if !slices.Contains(c.SMTPD.Listen, a) { // the MX listener and the relay may share an address
			relayOnly = append(relayOnly, a)
		}
	}
	errs.uniqueAddresses("relay.listen", relayOnly, "api.address", c.API.Address, "node.cluster.listen", c.Node.Cluster.Listen)
	errs.uniqueAddresses("relay.listen_tls", c.Relay.ListenTLS)
	for _, a := range c.Relay.ListenTLS {
		errs.failIf(slices.Contains(c.SMTPD.Listen, a) || slices.Contains(relayOnly, a), "relay.listen_tls", "%q is already used by a listener without implicit TLS; choose another port, or remove one", a)
	}
	used := slices.Concat(c.SMTPD.Listen, relayOnly, c.Relay.ListenTLS)
	for _, listener := range []struct {
		key  string
		list []string
	}{{"relay.odmr.listen", c.Relay.ODMR.Listen}, {"relay.odmr.listen_tls", c.Relay.ODMR.ListenTLS}} {
		errs.uniqueAddresses(listener.key, listener.list, "api.address", c.API.Address, "node.cluster.listen", c.Node.Cluster.Listen)
		for _, a := range listener.list {
			errs.failIf(slices.Contains(used, a) && !strings.HasSuffix(a, ":0"), listener.key, "%q is already used by an SMTP listener; choose another port", a)
		}
		used = append(used, listener.list...)
	}
	for _, listener := range c.Mailbox.ListenSettings() {
		errs.failIf(listener.ImplicitTLS && len(listener.Addresses) > 0 && c.Mailbox.TLSCert == "" && !c.hasDefaultCert(), "mailbox."+listener.Key,
			"no TLS certificate; set tls_cert and tls_key under mailbox or smtpd")
		for _, a := range listener.Addresses {
			errs.failIf(slices.Contains(used, a) && !strings.HasSuffix(a, ":0"), "mailbox."+listener.Key, "%q is already used by another listener; choose another port", a)
			used = append(used, a)
		}
	}
	c.checkACME(&errs, used)
	c.checkLocalSettings(&errs)
	return errors.Join(errs...)
}

// Relay combines the settings of all components that handle customers' outbound mail.
type Relay struct {
	smtpd.RelayConfig
	outbound.Config
	monitor.PoolConfig
	Forwarding
	Pickup pickup.Config    `key:"pickup" doc:"Local mail submitted with the sendmail command, for example by cron or PHP."`
	ODMR   smtpd.ODMRConfig `key:"odmr" doc:"On-Demand Mail Relay (RFC 2645), which lets customer servers that cannot accept connections fetch their mail with ATRN."`
}

// Forwarding is an alias that lets Relay embed forward.Config alongside outbound.Config.
type Forwarding = forward.Config

// Check validates the relay section.
func (r Relay) Check() error {
	return errors.Join(
		r.RelayConfig.Check(),
		r.Config.Check(),
		r.PoolConfig.Check(),
		r.Pickup.Check(),
		r.Forwarding.Check(),
		r.ODMR.Check(),
	)
}

// Node holds the settings of the node as a whole.
type Node struct {
	Name               string        `key:"name" default:"node1" doc:"Node name. It must be unique in the cluster. It can be changed only while the node has no peers."`
	DataDir            string        `key:"data_dir" path:"write" default:"data" doc:"Directory for all of the node's data, created if missing. The node refuses to use the directory of another node or cluster."`
	User               string        `key:"user" default:"" doc:"User name or UID to switch to when started as root. The server can still bind ports below 1024. This user must own the server's files. If empty, the user is not changed."`
	Sandbox            Sandbox       `key:"sandbox" doc:"The sandbox, which restricts privileges, file access and system calls after startup. See doc/howto/install.md."`
	Hostname           string        `key:"hostname" default:"" doc:"Fully qualified hostname used in greetings and headers. If empty, the system hostname is used."`
	ProviderDomains    []mail.Domain `key:"provider_domains" default:"" doc:"The provider's own mail domains. Mail to LOGIN@DOMAIN is delivered to the account's mailbox. If empty, logins and aliases are not email addresses, and mailboxes receive mail only through mailbox domains."`
	RecipientDelimiter string        `key:"recipient_delimiter" default:"+" doc:"Characters that separate a tag from the local part of an address, such as \"+-\". anna+tag is treated like anna unless it has a mailbox, forward, route or list entry of its own. If empty, addresses have no tags."`
	StopTimeout        time.Duration `key:"stop_timeout" default:"30s" range:"1s..1h" doc:"Timeout for each stage of shutdown: inbound mail and login events (smtpd.stop_timeout), then deliveries (delivery.stop_timeout), then the API. Unfinished work is abandoned, so make this the longest of the three timeouts."`
	CheckDNS           bool          `key:"check_dns" default:"true" reload:"yes" doc:"Check the provider's own DNS records for \"bsmtpd status --all\" and the dashboard, if smtpd.listen is public. Turn it off if this server's resolver does not see the public records."`
	MaxBackupAge       time.Duration `key:"max_backup_age" default:"48h" reload:"yes" doc:"Age of the last backup at which \"bsmtpd status --all\", the dashboard and the alert BsmtpdBackupOld warn. 0: never warn."`
	RollbackWindow     string        `key:"rollback_window" default:"7d" reload:"yes" doc:"How long all nodes must have run a new release before the upgrade is finalized automatically, after which it cannot be rolled back. 0: at once. never: only \"bsmtpd cluster finalize\" does it. Remove this setting before a rollback to 1.0.0."`
	LocalSettings      []string      `key:"local_settings" default:"" reload:"yes" doc:"Settings or sections that intentionally differ on this node, such as portal.enabled. \"bsmtpd status --all\" does not compare them with the other nodes."`
	Log                Log           `key:"log" doc:"Logging to standard error. Each message event is logged on one line with the queue ID."`
	LowSpace           LowSpace      `key:"low_space" doc:"Free space thresholds for the data directory's file system. Below the soft threshold, new mail is deferred with 452 4.3.1 and queued mail is still delivered. Below the hard threshold, the node replies 421, reports not ready and pauses deliveries."`
	Cluster            Cluster       `key:"cluster" doc:"Cluster membership. If listen is empty, the node runs standalone and opens no cluster port."`
	Raft               Raft          `key:"raft" doc:"The replicated Raft log."`
	Store              Store         `key:"store" doc:"The state store, which is the spool's database."`
	Encryption         Encryption    `key:"encryption" doc:"Encryption at rest for this node's mail, state store and backups. See doc/howto/encryption.md."`
	GCPercent          int           `key:"gc_percent" default:"75" range:"10..1000" doc:"Garbage collection target, as a percentage of the memory in use. Lower values use less memory and more CPU. At least 16 MiB of garbage is always allowed, or about 100 MiB while mail arrives at hundreds of MiB per second. The GOGC environment variable overrides this setting, and GOMEMLIMIT also applies."`
}

// FinalizeAfter returns RollbackWindow as a duration. automatic is false for "never".
func (n Node) FinalizeAfter() (window time.Duration, automatic bool) {
	window, err := mail.ParseDuration(n.RollbackWindow)
	return window, err == nil
}

// Log holds the logging settings.
type Log struct {
	Level  string `key:"level" default:"info" reload:"yes" doc:"Minimum log level: debug, info, warn or error."`
	Format string `key:"format" default:"text" doc:"Log format: text (key=value) or json."`
}

// LowSpace holds the free space thresholds of the data directory's file system.
type LowSpace struct {
	SoftBytes     mail.Size     `key:"soft_bytes" default:"1GiB" reload:"yes" doc:"Free space below which new mail is deferred. 0 disables the check."`
	HardBytes     mail.Size     `key:"hard_bytes" default:"256MiB" reload:"yes" doc:"Free space below which the node stops processing mail. The minimum is 128MiB, because the Raft log preallocates 64 MiB at a time. 0 disables the check."`
	SoftInodes    int64         `key:"soft_inodes" default:"2000" reload:"yes" doc:"Free inodes below which new mail is deferred. 0 disables the check. Ignored if the file system does not report inodes."`
	HardInodes    int64         `key:"hard_inodes" default:"500" reload:"yes" doc:"Free inodes below which the node stops processing mail. 0 disables the check."`
	CheckInterval time.Duration `key:"check_interval" default:"2s" range:"100ms..1m" reload:"yes" doc:"Interval between free space checks."`
}

// Cluster holds this node's settings for membership in a multi-node cluster.
type Cluster struct {
	Listen          string        `key:"listen" default:"" doc:"HOST:PORT for cluster traffic. Raft replication, RPCs and joins share this port, using TLS with certificates from the cluster CA. If empty, the node runs standalone."`
	Advertise       string        `key:"advertise" default:"" doc:"HOST:PORT advertised to the other nodes, such as a hostname or a container's external address. Defaults to listen."`
	Site            string        `key:"site" default:"" doc:"Free-form location label shown in node lists, such as a room or data center."`
	Learner         bool          `key:"learner" doc:"Run as a non-voting member. The node has a full replica and can do all work, but its failure or a slow link does not delay the others. A voter becomes a learner only when a majority of the other voters respond. A change requires a restart."`
	ElectionTimeout time.Duration `key:"election_timeout" default:"750ms" range:"50ms..1h" doc:"Election timeout in a cluster. A node starts an election after one to two times this period without contact from a leader. Use several times the longest round-trip time between nodes, and the same value on all nodes."`
}

// AdvertisedAddr returns the address at which other nodes reach this node.
func (c Cluster) AdvertisedAddr() string { return cmp.Or(c.Advertise, c.Listen) }

func (c Cluster) check(errs *validator) {
	if c.Listen != "" {
		_, port, err := net.SplitHostPort(c.Listen)
		_, perr := strconv.ParseUint(port, 10, 16)
		errs.failIf(err != nil || perr != nil, "cluster.listen", "invalid address %q; use HOST:PORT", c.Listen)
	}
	switch {
	case c.Advertise != "":
		errs.failIf(c.Listen == "", "cluster.advertise", "%q has no effect without cluster.listen; set that too", c.Advertise)
		if err := pki.CheckAddress(c.Advertise); err != nil {
			errs.failIf(true, "cluster.advertise", "%s", err)
		}
	case c.Listen != "":
		if err := pki.CheckAddress(c.Listen); err != nil {
			errs.failIf(true, "cluster.advertise", "must be set, because the listen address cannot be advertised: %s", err)
		}
	}
	if err := membership.CheckSite(c.Site); err != nil {
		errs.failIf(true, "cluster.site", "invalid value %q; use a single line of at most %d bytes", c.Site, membership.MaxSiteBytes)
	}
}

// Raft holds the settings of the Raft log.
type Raft struct {
	ApplyTimeout  time.Duration `key:"apply_timeout" default:"10s" range:"1s..5m" doc:"How long a write waits for a quorum. After this timeout, the client gets the temporary error 451 4.3.0."`
	Heartbeat     time.Duration `key:"heartbeat" default:"50ms" range:"10ms..1h" doc:"Election timeout of a standalone node, which becomes leader within one to two times this period after it starts."`
	SnapshotBytes mail.Size     `key:"snapshot_bytes" default:"256MiB" range:"1MiB..1TiB" doc:"Amount of Raft log after which the state is flushed to the state store, so that earlier entries can be truncated. About this much is replayed after a restart."`
	RetainBytes   mail.Size     `key:"retention_bytes" default:"1GiB" range:"256KiB..64GiB" doc:"Amount of Raft log to retain, capped at one eighth of the file system. Messages are stored in the log, and are copied to the state store only if they are still stored when their segment is deleted or expires. When disk space is low, only the log needed for a restart is retained."`
	Retention     time.Duration `key:"retention_time" default:"4h" range:"1m..30d" doc:"Maximum Raft log retention while any domain has a mirror, because the log contains delivered mail in plaintext. Without a mirror, or if this is longer, the limit is 48 hours. A node that is offline for more than half the limit fetches the mail that it lacks, and a snapshot of the other data."`
}

// Store holds the settings of the state store.
type Store struct {
	CacheSize    mail.Size `key:"cache_size" default:"0" doc:"Size of the block cache. With 0, it is 1/16 of the memory of the machine or container, or of GOMEMLIMIT if that is lower, from 16 to 128 MiB."`
	MemtableSize mail.Size `key:"memtable_size" default:"0" doc:"Size of each in-memory write buffer (memtable). There are at most four. With 0, it is 1/128 of the available memory, from 4 to 32 MiB, and at most 1/8 of node.low_space.hard_bytes."`
}

// assumedMemory replaces an unknown amount of memory.
const assumedMemory = 1 << 30

// StoreSizes returns n.Store with the automatic sizes filled in. memory is what the process may use, or 0 if that is
// unknown.
func (n Node) StoreSizes(memory mail.Size) Store {
	memory = cmp.Or(memory, assumedMemory)
	memtable := min(memory/128, 32<<20)
	if reserve := n.LowSpace.HardBytes; reserve > 0 { // all four must fit into half of the free space reserve
		memtable = min(memtable, reserve/8)
	}
	return Store{
		CacheSize:    cmp.Or(n.Store.CacheSize, min(max(memory/16, 16<<20), 128<<20)),
		MemtableSize: cmp.Or(n.Store.MemtableSize, max(memtable, 4<<20)),
	}
}

// minHardBytes is the lowest hard free space threshold. It covers one Raft log segment and the writes still in
// flight when the node stops accepting mail.
const minHardBytes = mail.Size(128 << 20)

// Check validates the node section.
func (n Node) Check() error {
	var errs validator
	errs.failIf(pki.CheckNode(n.Name) != nil, "name", "invalid name %q; use 1 to 63 letters, digits, \"-\", \"_\" or \".\", starting with a letter or digit", n.Name)
	errs.failIf(n.DataDir == "", "data_dir", "must not be empty; specify a directory")
	if n.Hostname != "" {
		errs.domain("hostname", n.Hostname)
	}
	for i, d := range n.ProviderDomains {
		errs.domain(fmt.Sprintf("provider_domains[%d]", i), string(d))
	}
	errs.failIf(strings.Trim(n.RecipientDelimiter, directory.DelimiterCharacters) != "", "recipient_delimiter",
		"invalid value %q; list characters from %s without separators, as in \"+-\"", n.RecipientDelimiter, directory.DelimiterCharacters)
	n.Sandbox.check(&errs)
	_, automatic := n.FinalizeAfter()
	errs.failIf(!automatic && !strings.EqualFold(n.RollbackWindow, "never"), "rollback_window",
		"%q is not a duration; use a value such as 12h or 7d, or 0 or never", n.RollbackWindow)
	errs.failIf(n.MaxBackupAge < 0, "max_backup_age", "%s is not allowed; use 0 or more", n.MaxBackupAge)
	switch n.Log.Level {
	case "debug", "info", "warn", "error":
	default:
		errs.failIf(true, "log.level", "invalid value %q; use debug, info, warn or error", n.Log.Level)
	}
	errs.failIf(n.Log.Format != "text" && n.Log.Format != "json", "log.format", "invalid value %q; use text or json", n.Log.Format)
	errs.failIf(n.LowSpace.HardBytes > n.LowSpace.SoftBytes, "low_space.hard_bytes",
		"%s must not exceed soft_bytes (%s)", n.LowSpace.HardBytes, n.LowSpace.SoftBytes)
	errs.failIf(n.LowSpace.HardBytes > 0 && n.LowSpace.HardBytes < minHardBytes, "low_space.hard_bytes",
		"%s is too small, because the Raft log preallocates 64 MiB at a time; use at least %s, or 0 to disable the check", n.LowSpace.HardBytes, minHardBytes)
	errs.failIf(n.LowSpace.SoftInodes < 0, "low_space.soft_inodes", "%d is out of range; use 0 or more", n.LowSpace.SoftInodes)
	errs.failIf(n.LowSpace.HardInodes < 0, "low_space.hard_inodes", "%d is out of range; use 0 or more", n.LowSpace.HardInodes)
	errs.failIf(n.LowSpace.HardInodes > n.LowSpace.SoftInodes, "low_space.hard_inodes",
		"%d must not exceed soft_inodes (%d)", n.LowSpace.HardInodes, n.LowSpace.SoftInodes)
	n.Cluster.check(&errs)
	n.Encryption.check(&errs)
	store := n.StoreSizes(0)
	errs.sizeRange("store.cache_size", store.CacheSize, 1<<20, 1<<40)
	errs.sizeRange("store.memtable_size", store.MemtableSize, 1<<20, 1<<30)
	return errors.Join(errs...)
}

// Spool is the configuration file's form of spool.Settings.
type Spool struct {
	Retry            time.Duration `key:"retry_interval" default:"20m" range:"1s..7d" reload:"yes" doc:"Retry interval after a failed delivery to a customer's server."`
	SweepInterval    time.Duration `key:"sweep_interval" default:"4h" range:"1m..7d" reload:"yes" doc:"Interval at which all non-empty queues are scanned regardless of their retry timers, so that none is missed."`
	LoginWindow      time.Duration `key:"login_window" default:"20m" range:"0s..7d" reload:"yes" doc:"Minimum interval between login-triggered deliveries for an account. A login within it starts no new series of attempts, but resumes any fast retries that remain. With 0, every login triggers a delivery."`
	OutboundRetryMin time.Duration `key:"outbound_retry_min" default:"5m" range:"1s..1d" reload:"yes" doc:"Initial retry interval for outbound mail. It doubles after each failed attempt."`
	OutboundRetryMax time.Duration `key:"outbound_retry_max" default:"4h" reload:"yes" doc:"Maximum retry interval for outbound mail."`
	OutboundLifetime time.Duration `key:"outbound_queue_lifetime" default:"5d" range:"1m..365d" reload:"yes" doc:"Queue lifetime of outbound mail, after which it bounces. It does not apply to mail queued for customers."`
	StageTTL         time.Duration `key:"incomplete_body_ttl" default:"1h" range:"1m..7d" reload:"yes" doc:"How long to keep the body of a message left incomplete by a node failure."`
	TrashRetention   time.Duration `key:"trash_retention" default:"72h" range:"0s..365d" reload:"yes" doc:"How long deleted data can be restored: removed and bounced mail, mail deleted by customers, and a removed domain's DKIM keys, forwards and mirror. Mail for a disabled account or a removed domain is deferred for as long. With 0, the data is destroyed and the mail rejected immediately."`

	OutageNotice time.Duration `key:"outage_notice" default:"72h" reload:"yes" doc:"Default time that a customer's server may take no mail before the customer is notified, from 1m to 30d. With 0, only accounts that have turned the notice on get it."`
}

// History holds the settings of the message history.
type History struct {
	Retention time.Duration `key:"retention" default:"30d" range:"1h..3650d" reload:"yes" doc:"Retention period for history entries. In a cluster, the leader's setting applies."`
	Subjects  bool          `key:"subjects" default:"false" reload:"yes" doc:"Record the subject and the From address of each message in the history, and let users who may read mail see and search them. The help desk and support can match a complete From address. Both fields are personal data. Turning this off hides the recorded ones until they expire. Use the same value on every node."`
}

// Settings converts s to spool.Settings.
func (s Spool) Settings() spool.Settings {
	return spool.Settings{
		Retry: s.Retry, SweepInterval: s.SweepInterval, LoginWindow: s.LoginWindow,
		OutboundRetryMin: s.OutboundRetryMin, OutboundRetryMax: s.OutboundRetryMax, OutboundLifetime: s.OutboundLifetime,
		StageTTL: s.StageTTL, TrashRetention: s.TrashRetention,
	}
}

// Check validates the spool section.
func (s Spool) Check() error {
	const day = 24 * time.Hour
	var errs validator
	errs.durationRange("outbound_retry_max", s.OutboundRetryMax, s.OutboundRetryMin, 7*day)
	if s.OutageNotice != 0 {
		errs.durationRange("outage_notice", s.OutageNotice, directory.MinOutageDelay, directory.MaxOutageDelay)
	}
	return errors.Join(errs...)
}

// Quota is the configuration file's form of the default quotas in directory.Limits.
type Quota struct {
	Default  mail.Size `key:"default" default:"1GiB" range:"1B..1024TiB" reload:"yes" doc:"Default quota for accounts without the spam filter."`
	Filtered mail.Size `key:"filtered" default:"1GiB" range:"1B..1024TiB" reload:"yes" doc:"Default quota for accounts with the spam filter enabled."`

	WhenFull string `key:"when_full" default:"reject" reload:"yes" doc:"What a full account does with new mail: reject it with 552, or defer it with 452, so that senders retry for days. \"bsmtpd account set --when-full\" overrides it."`
}

// Limits converts q to directory.Limits. The caller must set SessionLifetime and OutageDelay, which come from other sections.
func (q Quota) Limits() directory.Limits {
	return directory.Limits{Quota: int64(q.Default), QuotaFiltered: int64(q.Filtered), DeferWhenFull: q.WhenFull == string(directory.FullDefers)}
}

// Check validates the quota section.
func (q Quota) Check() error {
	var errs validator
	isKnown := q.WhenFull == string(directory.FullRejects) || q.WhenFull == string(directory.FullDefers)
	errs.failIf(!isKnown, "when_full", "%q is unknown; use reject or defer", q.WhenFull)
	return errors.Join(errs...)
}

// Delimiters returns the recipient delimiters.
func (n Node) Delimiters() directory.Delimiters {
	return cmp.Or(directory.Delimiters(n.RecipientDelimiter), directory.NoDelimiters)
}
