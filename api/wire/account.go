package wire

import (
	"time"

	"bsmtpd/mail"
)

// Filters maps the keys of spam filter settings to their values, as in {"spam":"quarantine","greylist":"off"}.
type Filters map[string]string

// EffectiveFilter lists the effective spam filter settings of an account or domain.
type EffectiveFilter struct {
	Filtered bool            `json:"filtered" doc:"the spam filter is enabled for the account; otherwise only recipients=listed has any effect"`
	Login    mail.Login      `json:"account"`
	Settings []FilterSetting `json:"settings"`
	Unlisted []mail.Domain   `json:"unlisted,omitempty" doc:"domains that have recipients=listed but no recipient list, and therefore accept every address"`

	Modified *bool  `json:"modified,omitempty" doc:"in every response to an update: the request changed something"`
	NoEffect string `json:"no_effect,omitempty" doc:"in the response to an update: the settings that have no effect, the reason and the fix"`

	Overridden []string `json:"overridden,omitempty" doc:"in the response to an account's update: the domains that keep another value of an updated setting"`
}

// FilterSetting is the effective value of one spam filter setting, with its source and description.
type FilterSetting struct {
	Key    string   `json:"key"`
	Group  string   `json:"group,omitempty" doc:"heading under which the setting is displayed"`
	Value  string   `json:"value"`
	From   string   `json:"from" enum:"domain,account,provider" doc:"level at which the value is set"`
	Does   string   `json:"does" doc:"description of the setting"`
	Values []string `json:"values,omitempty" doc:"allowed values; absent for numbers and free text"`
}

// Put is the result of creating or updating an account or domain.
type Put struct {
	Version  uint64 `json:"version"`
	Created  bool   `json:"created"`
	Modified bool   `json:"modified" doc:"the request changed something, which may be a filter setting, a lifetime or the owner of queued mail"`
	Warning  string `json:"warning,omitempty" doc:"a related problem that may need attention; may have several lines"`

	NoEffect string `json:"no_effect,omitempty" doc:"the submitted settings that have no effect, the reason and the fix"`

	Queued *QueuedMove `json:"queued,omitempty" doc:"only in the response to a domain patch with move_queued"`

	OverQuota *OverQuota `json:"over_quota,omitempty" doc:"the change puts the account over its quota"`
}

// Domain is a mail domain of one account.
type Domain struct {
	Name    mail.Domain `json:"domain" example:"jansen.example"`
	Login   mail.Login  `json:"account" doc:"login of the account that owns the domain"`
	Route   string      `json:"route,omitempty" doc:"same format as an account's route; defaults to the account's route"`
	Filter  Filters     `json:"filter,omitempty" doc:"spam filter settings that override the account's"`
	Created time.Time   `json:"created,omitzero"`
	Changed time.Time   `json:"changed,omitzero"`
	Version uint64      `json:"version,omitempty"`

	Kind      string   `json:"kind,omitempty" doc:"push, box (mailbox domain) or catch-all. Mail for the last two is stored in the account's mailbox. Responses omit push. Unchanged if omitted from a PUT"`
	Addresses []string `json:"addresses,omitempty" doc:"local parts that a mailbox domain accepts in addition to the account's login and aliases, postmaster, abuse and forwarded addresses. Unchanged if a PUT omits both this and kind"`

	DelayAfter string `json:"delay_after,omitempty" doc:"delay warning time; see DomainAges. Unchanged if omitted from a PUT; none clears it"`
	MaxAge     string `json:"max_age,omitempty" doc:"queue lifetime. Unchanged if omitted from a PUT; none clears it. To set a value that would bounce queued mail, use PATCH /domains/{domain}/ages"`

	Subdomains    *bool   `json:"subdomains,omitempty" doc:"mail for subdomains is accepted and delivered like the domain's own. Unchanged if omitted from a PUT"`
	FallbackRoute *string `json:"fallback_route,omitempty" doc:"server that is tried when the route is unreachable; defaults to the account's if the domain has no route of its own. Unchanged if omitted from a PUT; empty clears it"`
	BackupMX      *bool   `json:"backup_mx,omitempty" doc:"the MX records may prefer other servers. Unchanged if omitted from a PUT"`

	RoutePassword         string `json:"route_password,omitempty" writeOnly:"true" doc:"as in Account"`
	FallbackRoutePassword string `json:"fallback_route_password,omitempty" writeOnly:"true" doc:"as in Account"`

	AddressRoutes []AddressRoute `json:"address_routes,omitzero" doc:"addresses with a route of their own (split delivery). Unchanged if omitted from a PUT; an empty list removes all"`
}

// DomainLifetimes holds a domain's delay warning time and queue lifetime. It is the response to a LifetimesPatch.
type DomainLifetimes struct {
	DelayAfter   string    `json:"delay_after,omitempty" example:"4h" doc:"time after which the sender gets a single delay warning; empty for never"`
	MaxAge       string    `json:"max_age,omitempty" example:"5d" doc:"queue lifetime, after which a message bounces; empty for no limit"`
	Modified     bool      `json:"modified" doc:"the request changed a value, or would if it were not a dry run"`
	Returns      int64     `json:"returns" doc:"queued messages that bounce because they are older than the new or lowered max_age"`
	ReturnsBytes int64     `json:"returns_bytes"`
	Counted      time.Time `json:"counted" doc:"when those messages were counted"`
	NoEffect     string    `json:"no_effect,omitempty" doc:"why these settings have no effect for the domain"`
}

// LifetimesPatch changes a domain's delay warning time and queue lifetime; nil fields are unchanged.
type LifetimesPatch struct {
	DelayAfter *string   `json:"delay_after,omitempty" doc:"delay warning time, 1h to 365d; empty or none for no warning"`
	MaxAge     *string   `json:"max_age,omitempty" doc:"queue lifetime, 1d to 365d; empty or none for no limit"`
	Returns    int64     `json:"returns,omitempty" doc:"maximum number of queued messages that this change may bounce; above that, the request fails with 409"`
	Counted    time.Time `json:"counted,omitzero" doc:"the value of counted from a dry run in the last hour; messages that reached max_age since then do not count toward returns"`
	DryRun     bool      `json:"dry_run,omitempty" doc:"report the effect without applying the change"`
}

// DomainPatch is a partial update of a domain; nil fields are unchanged.
type DomainPatch struct {
	Login *mail.Login `json:"account,omitempty" doc:"a domain that moves to another account loses its route, unless route is given too"`
	Route *string     `json:"route,omitempty"`

	Subdomains    *bool   `json:"subdomains,omitempty"`
	FallbackRoute *string `json:"fallback_route,omitempty" doc:"empty clears it; so does a move to another account, unless it is given"`
	BackupMX      *bool   `json:"backup_mx,omitempty"`

	RoutePassword         string `json:"route_password,omitempty" writeOnly:"true" doc:"as in Account"`
	FallbackRoutePassword string `json:"fallback_route_password,omitempty" writeOnly:"true" doc:"as in Account"`

	SetAddressRoutes []AddressRoute `json:"set_address_routes,omitempty" doc:"gives these addresses a route of their own, or removes it if route is empty. Other addresses keep theirs, unless the domain moves to another account"`

	MoveQueued bool `json:"move_queued,omitempty" doc:"also move the domain's queued mail from other accounts to its current account; idempotent, and allowed without account"`
	Force      bool `json:"force,omitempty" doc:"move the domain to another account even if that destroys its users' mailboxes"`

	Kind            *string   `json:"kind,omitempty" doc:"push, box (mailbox domain) or catch-all; changing from box clears the address list"`
	Addresses       *[]string `json:"addresses,omitempty" doc:"replaces the address list of a mailbox domain"`
	AddAddresses    []string  `json:"add_addresses,omitempty"`
	RemoveAddresses []string  `json:"remove_addresses,omitempty"`

	Filter Filters `json:"filter,omitempty" doc:"spam filter settings to change; an empty value restores the account's setting"`
}

// DomainCheck is the result of checking a domain's MX records, route and SPF record.
type DomainCheck struct {
	Domain  mail.Domain `json:"domain"`
	Login   mail.Login  `json:"account"`
	Route   string      `json:"route" doc:"effective route; empty if there is none or the domain's mail is not pushed"`
	Kind    string      `json:"kind,omitempty" doc:"box (mailbox domain) or catch-all; empty for push"`
	MX      []string    `json:"mx" doc:"published MX records, such as '10 mx1.example.net'"`
	Wanted  []string    `json:"wanted,omitempty" doc:"expected MX records; present only if DNS was queried"`
	Verdict Verdict     `json:"verdict" enum:"skip,ok,warn,bad"`
	Checks  []Check     `json:"checks"`

	Subdomains    bool   `json:"subdomains,omitempty" doc:"mail for subdomains is accepted"`
	FallbackRoute string `json:"fallback_route,omitempty" doc:"effective fallback route"`
	BackupMX      bool   `json:"backup_mx,omitempty" doc:"the MX records may prefer other servers"`

	AddressRoutes []AddressRoute `json:"address_routes,omitempty" doc:"addresses with a route of their own"`
}

// Explain is the diagnosis of an account's inbound mail, which shows why mail is not arriving.
type Explain struct {
	Login    mail.Login    `json:"account"`
	At       time.Time     `json:"at"`
	Verdict  Verdict       `json:"verdict" enum:"skip,ok,warn,bad"`
	Summary  string        `json:"summary" doc:"one-sentence summary of the most severe finding"`
	Says     string        `json:"says,omitempty" doc:"the summary worded for the customer; present only if a locale is requested"`
	Checks   []Check       `json:"checks"`
	Domains  []DomainCheck `json:"domains"`
	Queue    *QueueSummary `json:"queue,omitempty" doc:"absent if no mail has ever been queued"`
	Presence *Presence     `json:"presence,omitempty"`
	Banner   string        `json:"banner,omitempty" doc:"the server's SMTP banner, from a live probe or the last delivery attempt"`

	Refusal string `json:"refusal,omitempty" doc:"why the MX listener refuses the requested address for every sender, apart from the quota: forward-paused, being-moved, disabled, no-members, not-in-mailbox-domain, not-listed, list-outdated, unknown-user, harvest or rule"`

	LastFailureID int `json:"last_failure_id,omitempty" doc:"identifies the failure of the queue's last attempt; see failure_id in Check"`

	Routes   []RouteStatus     `json:"routes,omitempty" doc:"up to 50 routes, worst first"`
	Progress *DeliveryProgress `json:"progress,omitempty" doc:"present while a delivery session is running"`
}

// Values of RouteStatus.State.
const (
	RouteIdle    = "idle"    // no mail is queued
	RouteActive  = "active"  // an attempt is running or about to start
	RouteWaiting = "waiting" // the mail waits for the next attempt
	RouteHeld    = "held"    // the mail is on hold, or delivery is suspended
)

// RouteStatus is the queued mail and the retry state of one of an account's routes.
type RouteStatus struct {
	Route   string  `json:"route" doc:"without its password; empty if the mail has no route or moves to mailboxes"`
	Mailbox bool    `json:"mailbox,omitempty" doc:"the mail moves to mailboxes"`
	State   string  `json:"state" enum:"idle,active,waiting,held"`
	Verdict Verdict `json:"verdict" enum:"ok,warn,bad" doc:"bad if the route fails; warn if mail is deferred or on hold"`
	Says    string  `json:"says,omitempty" doc:"the state worded for the customer; present only if a locale is requested"`

	Messages int64 `json:"messages" doc:"a message with recipients on several routes counts for each"`
	Bytes    int64 `json:"bytes"`
	Deferred int64 `json:"deferred,omitempty" doc:"messages that were tried without success"`
	Held     int64 `json:"held,omitempty" doc:"individually held messages"`
	Partial  bool  `json:"partial,omitempty" doc:"the counts may be too low, because only the oldest 5,000 recipients were examined"`

	Failures    int       `json:"failures,omitempty" doc:"consecutive failed delivery attempts"`
	LastAttempt time.Time `json:"last_attempt,omitzero"`
	LastReply   string    `json:"last_reply,omitempty" doc:"the last reply or error for the queued mail, or else for the route"`
	LastFailure Failure   `json:"last_failure,omitempty" doc:"class of last_reply; see failure in Check"`
	FailureID   int       `json:"failure_id,omitempty" doc:"identifies the failure in last_reply; see failure_id in Check"`
	LastSuccess time.Time `json:"last_success,omitzero"`
	NextAttempt time.Time `json:"next_attempt,omitzero" doc:"present if the state is waiting"`
}

// Name returns the route for display.
func (r *RouteStatus) Name() string {
	switch {
	case r.Mailbox:
		return "mailboxes"
	case r.Route == "":
		return "addresses without a route"
	}
	return r.Route
}

// DeliveryProgress is the progress of a running delivery session, over all its routes.
type DeliveryProgress struct {
	Since     time.Time         `json:"since"`
	Sent      int               `json:"sent" doc:"messages delivered so far, counted up to 20,000"`
	Total     int               `json:"total" doc:"sent, plus the queued messages that are not on hold"`
	Transfers []MessageTransfer `json:"transfers,omitempty" doc:"large messages in flight; absent if the delivering node does not respond"`
	Says      string            `json:"says,omitempty" doc:"the progress worded for the customer; present only if a locale is requested"`
}
