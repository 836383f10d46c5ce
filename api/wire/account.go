package wire

import (
	"time"

	"bsmtpd/mail"
)

// Account is one customer subscription.
type Account struct {
	Login     mail.Login   `json:"login" doc:"the access login name" example:"jansen"`
	Addresses []string     `json:"addresses,omitempty" doc:"fixed IP addresses; each belongs to one account" example:"[\"192.0.2.10\"]"`
	Plan      string       `json:"plan,omitempty" doc:"free or paid; empty: free"`
	Quota     int64        `json:"quota,omitempty" doc:"bytes; 0: the default"`
	Contact   mail.Address `json:"contact,omitempty" doc:"address of the technical contact"`
	Locale    string       `json:"locale,omitempty" doc:"en or nl; empty: en"`
	Access    string       `json:"access,omitempty" doc:"dialup, isdn or adsl"`
	Inactive  string       `json:"inactive,omitempty" doc:"why the account takes no mail; empty: it is active"`
	Route     string       `json:"route,omitempty" doc:"HOST[:PORT][/none|require|verify]; empty: the first fixed address, port 25" example:"mail.example.nl:2525"`
	Aliases   []string     `json:"aliases,omitempty" doc:"local parts beside the login at the provider's domains"`
	Filtered  bool         `json:"filtered,omitempty" doc:"the spam filter is on"`
	Filter    Filters      `json:"filter,omitempty" doc:"what the account wants of the spam filter otherwise than the provider; in a request those that are to change"`
	Created   time.Time    `json:"created,omitzero" doc:"set by the server"`
	Changed   time.Time    `json:"changed,omitzero" doc:"set by the server"`
	Version   uint64       `json:"version,omitempty" doc:"grows with every change; when given with PUT, that version must still be there"`
}

// AccountInfo is an account with what belongs to it.
type AccountInfo struct {
	Account
	Domains    []Domain `json:"domains"`
	QuotaBytes int64    `json:"quota_bytes" doc:"the quota in force"`
	UsedBytes  int64    `json:"used_bytes"`
	Messages   int64    `json:"messages" doc:"queue and mailbox together"`
	Partner    string   `json:"partner,omitempty" doc:"who has brought the customer, and sees what he sees"`
	Factor     bool     `json:"factor,omitempty" doc:"he logs in to the pages with a code beside the password"`
}

// AccountPatch changes what is given and leaves the rest. Lists are replaced as a
// whole, or changed item by item with add and remove.
type AccountPatch struct {
	Addresses       *[]string     `json:"addresses,omitempty"`
	AddAddresses    []string      `json:"add_addresses,omitempty"`
	RemoveAddresses []string      `json:"remove_addresses,omitempty"`
	Plan            *string       `json:"plan,omitempty"`
	Quota           *int64        `json:"quota,omitempty"`
	Contact         *mail.Address `json:"contact,omitempty"`
	Locale          *string       `json:"locale,omitempty"`
	Access          *string       `json:"access,omitempty"`
	Inactive        *string       `json:"inactive,omitempty"`
	Route           *string       `json:"route,omitempty"`
	Aliases         *[]string     `json:"aliases,omitempty"`
	AddAliases      []string      `json:"add_aliases,omitempty"`
	RemoveAliases   []string      `json:"remove_aliases,omitempty"`
	Filtered        *bool         `json:"filtered,omitempty"`
	Filter          Filters       `json:"filter,omitempty" doc:"settings of the spam filter that change; an empty value goes back to the provider's"`
}

// Filters are settings of the spam filter by key, as {"spam":"quarantine","greylist":"off"}.
type Filters map[string]string

// FilterInForce tells all settings as they count for an account or domain.
type FilterInForce struct {
	Filtered bool            `json:"filtered" doc:"the filter is on for the account; if not, no setting matters except recipients=listed"`
	Login    mail.Login      `json:"account"`
	Settings []FilterSetting `json:"settings"`
	Unlisted []mail.Domain   `json:"unlisted,omitempty" doc:"domains at which every address gets mail: only listed ones should (recipients=listed), and there is no list. At most 100"`

	NoEffect string `json:"no_effect,omitempty" doc:"in the reply to a change: which of the given settings have no effect, why, and the remedy"`
}

// FilterSetting is one of them.
type FilterSetting struct {
	Key    string   `json:"key"`
	Group  string   `json:"group,omitempty" doc:"the heading under which people see it"`
	Value  string   `json:"value"`
	From   string   `json:"from" enum:"domain,account,provider" doc:"who has chosen it"`
	Does   string   `json:"does" doc:"what it does, in words for people"`
	Values []string `json:"values,omitempty" doc:"what can be chosen; none: a number or text"`
}

// Put says what became of a write.
type Put struct {
	Version uint64 `json:"version"`
	Created bool   `json:"created"`
	Warning string `json:"warning,omitempty" doc:"what else the caller may want to change"`

	NoEffect string `json:"no_effect,omitempty" doc:"which of the given settings have no effect, why, and the remedy"`

	Queued *QueuedMove `json:"queued,omitempty" doc:"only in the reply to a domain patch with move_queued"`
}

// Domain is a mail domain of one account.
type Domain struct {
	Name    mail.Domain `json:"domain" example:"jansen.example"`
	Login   mail.Login  `json:"account" doc:"login of the account that it belongs to"`
	Route   string      `json:"route,omitempty" doc:"as of an account; empty: the account's"`
	Filter  Filters     `json:"filter,omitempty" doc:"as of an account; what is not here is as the account has it"`
	Created time.Time   `json:"created,omitzero"`
	Changed time.Time   `json:"changed,omitzero"`
	Version uint64      `json:"version,omitempty"`

	Kind      string   `json:"kind,omitempty" doc:"push, box or catch-all; the mail of the last two is kept in the account's mailbox. Answers leave push out. Left out of a PUT, the kind stays as it is"`
	Addresses []string `json:"addresses,omitempty" doc:"local parts that a box takes, beside the account's login and aliases, postmaster, abuse and what is forwarded. Left out of a PUT together with the kind, they stay"`

	DelayAfter string `json:"delay_after,omitempty" doc:"see DomainAges. Left out of a PUT, it stays; none takes it away"`
	MaxAge     string `json:"max_age,omitempty" doc:"likewise. One that would return waiting mail is refused here: PATCH /domains/{domain}/ages"`
}

// DomainAges say how long a domain's mail waits for the customer's server.
type DomainAges struct {
	DelayAfter   string    `json:"delay_after,omitempty" example:"4h" doc:"the sender is told once that it is late; empty: never"`
	MaxAge       string    `json:"max_age,omitempty" example:"5d" doc:"it goes back to him; empty: never"`
	Returns      int64     `json:"returns" doc:"messages that wait and are older than a max_age that is new, or lower than before"`
	ReturnsBytes int64     `json:"returns_bytes"`
	Counted      time.Time `json:"counted" doc:"when they were that old"`
	NoEffect     string    `json:"no_effect,omitempty" doc:"why these settings have no effect for the domain"`
}

// AgesPatch changes those that are given.
type AgesPatch struct {
	DelayAfter *string   `json:"delay_after,omitempty" doc:"1h to 365d; empty or none: never"`
	MaxAge     *string   `json:"max_age,omitempty" doc:"1d to 365d; empty or none: never"`
	Returns    int64     `json:"returns,omitempty" doc:"so many waiting messages may go back by this change; with more it is refused (409)"`
	Counted    time.Time `json:"counted,omitzero" doc:"of a dry run in the last hour: what has reached the age since then does not count for returns"`
	DryRun     bool      `json:"dry_run,omitempty" doc:"change nothing, and tell what would be"`
}

// DomainPatch changes what is given and leaves the rest.
type DomainPatch struct {
	Login *mail.Login `json:"account,omitempty" doc:"a domain that moves to another account loses its route, unless route is given too"`
	Route *string     `json:"route,omitempty"`

	MoveQueued bool `json:"move_queued,omitempty" doc:"also move the mail that is queued for the domain in other accounts to its account; safe to repeat, and allowed without account"`

	Kind            *string   `json:"kind,omitempty" doc:"push, box or catch-all; the addresses of a box go when it is none any more"`
	Addresses       *[]string `json:"addresses,omitempty" doc:"replaces those of a box"`
	AddAddresses    []string  `json:"add_addresses,omitempty"`
	RemoveAddresses []string  `json:"remove_addresses,omitempty"`

	Filter Filters `json:"filter,omitempty" doc:"settings of the spam filter that change; an empty value goes back to the account's"`
}

// DomainCheck says whether a domain's mail comes here and where it goes.
type DomainCheck struct {
	Domain  mail.Domain `json:"domain"`
	Login   mail.Login  `json:"account"`
	Route   string      `json:"route" doc:"the route in force; empty where there is none, or nothing is pushed"`
	Kind    string      `json:"kind,omitempty" doc:"box or catch-all; empty: push"`
	MX      []string    `json:"mx" doc:"'10 mx1.example.net', as DNS has them"`
	Wanted  []string    `json:"wanted,omitempty" doc:"the same as they should be; only where DNS was asked"`
	Verdict Verdict     `json:"verdict" enum:"skip,ok,warn,bad"`
	Checks  []Check     `json:"checks"`
}

// Explain answers: why is my mail not arriving?
type Explain struct {
	Login    mail.Login    `json:"account"`
	At       time.Time     `json:"at"`
	Verdict  Verdict       `json:"verdict" enum:"skip,ok,warn,bad"`
	Summary  string        `json:"summary" doc:"the worst finding in a sentence"`
	Says     string        `json:"says,omitempty" doc:"the same to the customer, as on the telephone; only where a locale is asked for"`
	Checks   []Check       `json:"checks"`
	Domains  []DomainCheck `json:"domains"`
	Queue    *QueueSummary `json:"queue,omitempty" doc:"none where nothing was ever queued"`
	Presence *Presence     `json:"presence,omitempty"`
	Banner   string        `json:"banner,omitempty" doc:"what port 25 said just now, or in the last attempt"`
}
