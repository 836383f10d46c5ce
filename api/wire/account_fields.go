package wire

import (
	"fmt"
	"reflect"
	"strings"
	"time"

	"bsmtpd/mail"
)

// Account is one customer subscription.
type Account struct {
	Login     mail.Login   `json:"login" doc:"the subscriber's login name" example:"jansen"`
	Addresses []string     `json:"addresses,omitempty" doc:"fixed IP addresses; each can belong to only one account" example:"[\"192.0.2.10\"]"`
	Plan      string       `json:"plan,omitempty" doc:"free (default) or paid"`
	Quota     int64        `json:"quota,omitempty" doc:"storage quota in bytes; 0 for the default"`
	Contact   mail.Address `json:"contact,omitempty" doc:"email address of the technical contact"`
	Locale    string       `json:"locale,omitempty" doc:"en (default) or nl"`
	Access    string       `json:"access,omitempty" doc:"connection type: dialup, isdn or adsl"`
	Inactive  string       `json:"inactive,omitempty" doc:"reason why the account is inactive and accepts no mail, which only staff see; empty if it is active"`
	Route     string       `json:"route,omitempty" doc:"[smtps://|lmtp://|lmtps://][USER@]HOST[:PORT][/OPTION]..., with the options none, opportunistic, require, verify, pin=SHA256, cert=NAME, messages=N, connections=N and session; defaults to the first fixed IP address, port 25" example:"mail.example.nl:2525"`
	Aliases   []string     `json:"aliases,omitempty" doc:"additional local parts at the provider's domains"`
	Filtered  bool         `json:"filtered,omitempty" doc:"the spam filter is enabled"`
	Filter    Filters      `json:"filter,omitempty" doc:"spam filter settings that override the provider's defaults; in a request, the settings to change"`
	Created   time.Time    `json:"created,omitzero" doc:"set by the server"`
	Changed   time.Time    `json:"changed,omitzero" doc:"set by the server"`
	Version   uint64       `json:"version,omitempty" doc:"increases with every change; if given in a PUT, it must match the current version"`

	FallbackRoute *string  `json:"fallback_route,omitempty" doc:"server that is tried when the route is unreachable, in the format of route. Unchanged if omitted from a PUT; empty clears it"`
	RelayNetworks []string `json:"relay_networks,omitzero" doc:"networks whose clients may relay as this account without authentication, such as 192.0.2.0/24. Unchanged if omitted from a PUT; an empty list clears it"`
	RADIUSNames   []string `json:"radius_names,omitzero" doc:"user names in login events besides the login; each can belong to only one account. Unchanged if omitted from a PUT; an empty list clears it"`

	SendAs       []string   `json:"send_as,omitzero" doc:"further sender addresses that the account may use: addresses, @DOMAIN, or * for every hosted domain. Unchanged if omitted from a PUT; an empty list clears it"`
	LoginAddress *bool      `json:"login_address,omitempty" doc:"the login is an address at the provider's domains. Responses omit true. Unchanged if omitted from a PUT"`
	Allowance    *Allowance `json:"allowance,omitempty" doc:"the user mailboxes that the customer may hand out; absent for the default. Unchanged if omitted from a PUT"`

	WhenFull string `json:"when_full,omitempty" doc:"reject or defer new mail while full, or default, which responses omit. Unchanged if omitted from a PUT"`

	OutageNotice *string `json:"outage_notice,omitempty" doc:"time before an outage notice, such as 2h, or off, or default. Unchanged if omitted from a PUT"`

	Name      *string `json:"name,omitempty" doc:"the customer's name. Unchanged if omitted from a PUT; empty clears it"`
	Reference *string `json:"reference,omitempty" doc:"the customer number. Unchanged if omitted from a PUT; empty clears it"`
	Note      *string `json:"note,omitempty" doc:"free text, which only staff see. Unchanged if omitted from a PUT; empty clears it"`

	RoutePassword         string `json:"route_password,omitempty" writeOnly:"true" doc:"password for the user in route. If omitted or empty, the stored one is kept unless the host or user changes"`
	FallbackRoutePassword string `json:"fallback_route_password,omitempty" writeOnly:"true" doc:"like route_password, for fallback_route"`
}

// AccountInfo is an account with its domains and storage usage.
type AccountInfo struct {
	Account
	Domains    []Domain `json:"domains"`
	QuotaBytes int64    `json:"quota_bytes" doc:"effective quota in bytes"`
	UsedBytes  int64    `json:"used_bytes"`
	Messages   int64    `json:"messages" doc:"total messages in the queue and mailbox"`
	Partner    string   `json:"partner,omitempty" doc:"the partner who manages the account and has the customer's view of it"`
	Factor     bool     `json:"factor,omitempty" doc:"two-factor authentication is enabled for the portal"`
	Move       string   `json:"move,omitempty" doc:"what a move to or from another cluster means for the account; empty if it is in none"`

	DefersWhenFull bool         `json:"defers_when_full,omitempty" doc:"the effective choice: new mail is deferred instead of rejected while the account is full"`
	Outage         OutageNotice `json:"outage,omitzero" doc:"the outage notice as it applies now"`

	MailboxCount  int            `json:"mailbox_count,omitempty" doc:"number of user mailboxes, including removed ones"`
	Owner         mail.Login     `json:"owner,omitempty" doc:"if the login is that of a user mailbox, its account"`
	MailAddresses []mail.Address `json:"mail_addresses,omitempty" doc:"the address and aliases of a user mailbox"`
}

// AccountPatch is a partial update of an account; nil fields are unchanged. A list can be replaced entirely, or
// edited with its Add and Remove fields.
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
	Filter          Filters       `json:"filter,omitempty" doc:"spam filter settings to change; an empty value restores the provider's default"`

	FallbackRoute       *string   `json:"fallback_route,omitempty" doc:"empty clears it"`
	RelayNetworks       *[]string `json:"relay_networks,omitempty"`
	AddRelayNetworks    []string  `json:"add_relay_networks,omitempty"`
	RemoveRelayNetworks []string  `json:"remove_relay_networks,omitempty"`

	RADIUSNames       *[]string `json:"radius_names,omitempty"`
	AddRADIUSNames    []string  `json:"add_radius_names,omitempty"`
	RemoveRADIUSNames []string  `json:"remove_radius_names,omitempty"`

	SendAs       *[]string `json:"send_as,omitempty"`
	LoginAddress *bool     `json:"login_address,omitempty"`

	OutageNotice *string `json:"outage_notice,omitempty" doc:"as in Account"`

	Name      *string `json:"name,omitempty"`
	Reference *string `json:"reference,omitempty"`
	Note      *string `json:"note,omitempty"`

	MaxMailboxes     *int   `json:"max_mailboxes,omitempty" doc:"the allowance's number of mailboxes; on a default allowance, the space changes in proportion"`
	MailboxSpace     *int64 `json:"mailbox_space,omitempty" doc:"the allowance's space in bytes"`
	DefaultAllowance bool   `json:"default_allowance,omitempty" doc:"restore the default allowance, before the other two fields apply"`

	WhenFull        *string `json:"when_full,omitempty" doc:"reject, defer or default"`
	UnlessOverQuota bool    `json:"unless_over_quota,omitempty" doc:"change nothing if the response would have over_quota"`

	RoutePassword         string `json:"route_password,omitempty" writeOnly:"true" doc:"as in Account"`
	FallbackRoutePassword string `json:"fallback_route_password,omitempty" writeOnly:"true" doc:"as in Account"`
}

// AccountField describes how people enter and see one field of an account. The flags of "bsmtpd account add" and
// "bsmtpd account set", their completion, "bsmtpd account show" and the staff's forms are derived from it.
type AccountField struct {
	Name    string // the JSON name in Account and AccountPatch, and the column in an import
	Syntax  FieldSyntax
	Choices []FieldChoice // all valid values
	Default string        // the choice that an empty field stands for

	Flag     string
	Help     string
	Group    string   // the flag's heading in the help of "account set"
	Item     string   // for a list with the patch fields add_NAME and remove_NAME, one entry, as in "an alias"
	SetOnly  bool     // "account add" lacks the flag
	Examples []string // values for shell completion, if there are no Choices

	Show string // the label in "account show"; empty for none

	Input string // the name in the staff's form; empty if the form lacks the field
	Label string
	Hint  string
}

// FieldSyntax is the way in which people write the value of an AccountField.
type FieldSyntax string

// The values of FieldSyntax. The flag of a list is repeatable.
const (
	SyntaxText      FieldSyntax = ""
	SyntaxLines     FieldSyntax = "lines" // text with line breaks
	SyntaxBool      FieldSyntax = "bool"
	SyntaxSize      FieldSyntax = "size"
	SyntaxList      FieldSyntax = "list"       // a form separates the entries with spaces or commas
	SyntaxCommaList FieldSyntax = "comma-list" // like SyntaxList, and the flag also splits at commas
	SyntaxLineList  FieldSyntax = "line-list"  // entries may contain spaces, so each has its own line
)

// FieldChoice is a valid value of an AccountField, with its label in a form.
type FieldChoice struct{ Value, Label string }

// Headings in the help of "bsmtpd account set".
const (
	GroupConnection = "Connection"
	GroupDelivery   = "Delivery"
	GroupMailboxes  = "Aliases and mailboxes"
	GroupSending    = "Sending"
	GroupSpam       = "Filtering of spam and viruses"
)

// AccountFields lists the fields in display order. Route passwords and the allowance are not listed, because
// they need more than a value.
var AccountFields = []AccountField{
	{
		Name: "name", Show: "name",
		Flag: "name", Help: "the customer's name",
		Input: "name", Label: "Name",
	}, {
		Name: "reference", Show: "reference",
		Flag: "reference", Help: "the customer number in your billing system",
		Input: "reference", Label: "Reference", Hint: "The customer number in your billing system",
	}, {
		Name: "plan", Show: "plan", Default: "free", Choices: []FieldChoice{{"free", "free"}, {"paid", "paid"}},
		Flag: "plan", Help: "service plan, which sets the sending limits and price: free or paid",
		Input: "plan", Label: "Plan",
	}, {
		Name: "access", Show: "access", Choices: []FieldChoice{{"", "not specified"}, {"dialup", "dial-up"}, {"isdn", "ISDN"}, {"adsl", "ADSL"}},
		Flag: "access", Group: GroupConnection, Help: "connection type: dialup, isdn or adsl",
		Input: "access", Label: "Connection type",
	}, {
		Name: "addresses", Show: "addresses", Syntax: SyntaxList, Item: "a fixed IP address",
		Flag: "address", Group: GroupConnection, Help: "the customer's fixed (static) IP address (repeatable)",
		Input: "address", Label: "Static IP addresses", Hint: "Without a route, mail is delivered to the first address",
	}, {
		Name: "route", Show: "route", // the staff's form for a route tests it
		Flag: "route", Group: GroupDelivery, Help: "(default: the first fixed address, port 25)", // follows the syntax of a route
	}, {
		Name: "fallback_route", Show: "fallback route",
		Flag: "fallback-route", Group: GroupDelivery, Help: "mail server to try when the route is unreachable, in the format of --route",
		Input: "fallback", Label: "Fallback route", Hint: "HOST or HOST:PORT, tried when the route is unreachable",
	}, {
		Name: "relay_networks", Show: "relay networks", Syntax: SyntaxCommaList, Item: "a relay network",
		Flag: "relay-network", Group: GroupSending,
		Help:  "network whose clients may relay as this account without a password, such as 192.0.2.0/24 (repeatable)",
		Input: "networks", Label: "Relay networks", Hint: "Clients here send as this customer without a password. Example: 192.0.2.0/24",
	}, {
		Name: "radius_names", Show: "RADIUS name", Syntax: SyntaxLineList, Item: "a RADIUS name",
		Flag: "radius-name", Group: GroupConnection, Help: "user name with which the customer's line logs in, if it is not the login (repeatable)",
		Input: "radius", Label: "RADIUS names", Hint: "One per line, if the customer’s line does not use the account’s login",
	}, {
		Name: "send_as", Show: "may send as", Syntax: SyntaxCommaList,
		Flag: "send-as", Group: GroupSending, SetOnly: true,
		Help:  `let the account also send as this domain or address, or as any hosted domain with '*' (repeatable; "" clears the list)`,
		Input: "send-as", Label: "May also send as", Hint: "Other domains or addresses, or * for every hosted domain",
	}, {
		Name: "login_address", Show: "login address", Syntax: SyntaxBool,
		Flag: "login-address", Group: GroupMailboxes, SetOnly: true,
		Help: "accept mail for LOGIN at the provider's domains; --login-address=false turns this off",
	}, {
		Name: "aliases", Show: "aliases", Syntax: SyntaxList, Item: "an alias",
		Flag: "alias", Group: GroupMailboxes, Help: "extra email address at the provider's domains, given as the part before the @ (repeatable)",
		Input: "alias", Label: "Aliases at the provider’s domains", Hint: "Example: info sales",
	}, {
		Name: "contact", Show: "contact",
		Flag: "contact", Help: "email address of the technical contact",
		Input: "contact", Label: "Technical contact email", Hint: "Receives notifications and login links",
	}, {
		Name: "outage_notice", Show: "outage notice", Examples: []string{"30m", "2h", "off", "default"},
		Flag: "outage-notice", Group: GroupDelivery,
		Help:  "notify the contact when the server has taken no mail for this time, such as 2h; or off, or default",
		Input: "outage", Label: "Outage notice after", Hint: "Example: 2h, or off. Leave empty for the default",
	}, {
		Name: "locale", Show: "locale", Default: "en", Choices: []FieldChoice{{"en", "English"}, {"nl", "Dutch"}},
		Flag: "locale", Help: "language of customer notifications: en or nl",
		Input: "locale", Label: "Language",
	}, {
		Name: "filtered", Show: "filtered", Syntax: SyntaxBool,
		Flag: "filtered", Group: GroupSpam, Help: "enable the spam filter",
		Input: "filtered", Label: "Enable spam filter",
	}, {
		Name: "quota", Show: "quota", Syntax: SyntaxSize,
		Flag: "quota", Help: "storage quota for queue and mailbox combined, such as 20MiB or 1GiB (0 for the server default)",
		Input: "quota", Label: "Storage quota", Hint: "Example: 1 GiB. Leave empty for the default",
	}, {
		Name: "when_full", Show: "when full", Default: "default",
		Choices: []FieldChoice{{"reject", "reject new mail"}, {"defer", "defer new mail; senders retry"}, {"default", "server default"}},
		Flag:    "when-full", Help: "reply to new mail while the quota is full: reject (552), defer (452, so senders retry) or default (quota.when_full)",
		Input: "when-full", Label: "When storage is full",
	}, {
		Name: "note", Show: "note", Syntax: SyntaxLines,
		Flag: "note", Help: "free text, which customers and partners never see",
		Input: "note", Label: "Note", Hint: "Customers and partners never see it",
	}, {
		Name: "inactive",
		Flag: "inactive", Help: "disable the account with this reason; its mail is deferred for spool.trash_retention, then rejected",
		Input: "inactive", Label: "Disable account (reason)",
		Hint: "Mail for a disabled account is deferred for spool.trash_retention, and then rejected. Leave empty to keep the account active",
	},
}

// Values returns the values of the Choices that are not empty.
func (f *AccountField) Values() (values []string) {
	for _, c := range f.Choices {
		if c.Value != "" {
			values = append(values, c.Value)
		}
	}
	return values
}

// AccountRecord is an *Account or an *AccountPatch.
type AccountRecord interface {
	// Field returns the settable field with a JSON name, or the zero Value if there is none.
	Field(name string) reflect.Value
}

// The indexes of the fields of Account and AccountPatch, by JSON name.
var (
	accountIndexes = indexByJSONName(reflect.TypeFor[Account]())
	patchIndexes   = indexByJSONName(reflect.TypeFor[AccountPatch]())
)

func indexByJSONName(t reflect.Type) map[string]int {
	indexes := map[string]int{}
	for f := range t.Fields() {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		indexes[name] = f.Index[0]
	}
	return indexes
}

// Field implements AccountRecord.
func (a *Account) Field(name string) reflect.Value { return fieldOf(a, accountIndexes, name) }

// Field implements AccountRecord.
func (p *AccountPatch) Field(name string) reflect.Value { return fieldOf(p, patchIndexes, name) }

func fieldOf(record any, indexes map[string]int, name string) reflect.Value {
	i, ok := indexes[name]
	if !ok {
		return reflect.Value{}
	}
	return reflect.ValueOf(record).Elem().Field(i)
}

// SetField sets the field with a JSON name. It converts value to the field's type, or to the type that the field points
// to. It panics if that is impossible, or if there is no such field.
func SetField(r AccountRecord, name string, value any) {
	field := r.Field(name)
	if field.Kind() == reflect.Pointer {
		field.Set(reflect.New(field.Type().Elem()))
		field = field.Elem()
	}
	field.Set(reflect.Indirect(reflect.ValueOf(value)).Convert(field.Type()))
}

// Lines returns the field's value in an account as people write it, or nil if the field is absent.
func (f *AccountField) Lines(a *Account) []string {
	value := reflect.Indirect(a.Field(f.Name))
	if !value.IsValid() {
		return nil
	}
	switch f.Syntax {
	case SyntaxBool:
		return []string{formatValue(value.Bool())}
	case SyntaxSize:
		if value.IsZero() {
			return nil
		}
		return []string{mail.Size(value.Int()).Exact()}
	case SyntaxList, SyntaxCommaList:
		return []string{strings.Join(value.Interface().([]string), " ")}
	case SyntaxLineList:
		return value.Interface().([]string)
	}
	return strings.Split(fmt.Sprint(value), "\n")
}
