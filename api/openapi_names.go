package api

import (
	"cmp"
	"reflect"

	"github.com/danielgtaylor/huma/v2"
)

// schemaNames maps the renamed types of package wire to their names in the OpenAPI document. Those must not change,
// because clients are generated from them.
var schemaNames = map[string]string{
	"ActionRef":              "Deed",
	"ActivateDKIM":           "SignDKIM",
	"AddressRouteRequest":    "AddressRouteOrder",
	"AnnouncedSource":        "SourceAhead",
	"Attachment":             "LetterFile",
	"AttemptsLeft":           "Tries",
	"AuditPage":              "Trail",
	"CalendarEvent":          "LetterEvent",
	"CloseLine":              "CloseAccessLine",
	"ClosePort25Case":        "CloseAccessCase",
	"ClusterTokenRequest":    "ClusterTokenOrder",
	"DNSAction":              "DNSDeed",
	"DomainLifetimes":        "DomainAges",
	"DraftSent":              "LetterSent",
	"EffectiveFilter":        "FilterInForce",
	"Enable2FA":              "PutFactor",
	"FilterTestResult":       "FilterTrial",
	"HistoryMerger":          "Folder",
	"Impersonation":          "Visit",
	"InlineForward":          "Retold",
	"LifetimesPatch":         "AgesPatch",
	"ListResult":             "ListDone",
	"LoginError":             "WrongLogIn",
	"MailAction":             "LetterAction",
	"MailActionResult":       "LettersDone",
	"MailList":               "Letters",
	"MailMessage":            "Letter",
	"MailQuery":              "LetterQuery",
	"MailSummary":            "LetterHead",
	"MergedHistoryRow":       "Told",
	"MirrorRedelivery":       "MirrorSending",
	"OIDCCallback":           "Issued",
	"OIDCRedirect":           "Asked",
	"OIDCRequest":            "Ask",
	"OutboundCheck":          "Travel",
	"OutboundServer":         "TravelServer",
	"PasskeyAssertion":       "PasskeyAnswer",
	"PasskeyChallenge":       "PasskeyQuestion",
	"PasskeyCreationOptions": "NewPasskeyQuestion",
	"Port25Case":             "AccessCase",
	"Port25Closure":          "AccessClosure",
	"Port25Exception":        "AccessException",
	"Port25Export":           "AccessExport",
	"Port25Note":             "AccessNote",
	"Port25Question":         "AccessQuestion",
	"Port25Server":           "AccessServer",
	"Port25Session":          "AccessSession",
	"Port25Status":           "Access",
	"Port25Summary":          "AccessSummary",
	"PutLineType":            "PutAccessLine",
	"PutPort25Answer":        "PutAccessAnswer",
	"PutPort25Complaint":     "PutAccessComplaint",
	"PutPort25Decision":      "PutAccessDecision",
	"PutPort25Note":          "PutAccessNote",
	"PutPort25Request":       "PutAccessRequest",
	"PutRelayTest":           "PutAccessTest",
	"PutUser":                "PutPerson",
	"QueueSelection":         "Chosen",
	"RecoveryCodes":          "SpareCodes",
	"RelayTest":              "AccessTest",
	"RelayTestLine":          "AccessLine",
	"ReopenLine":             "ReopenAccessLine",
	"RouteRequest":           "RouteOrder",
	"RouteTestResult":        "RouteTrial",
	"RuleTTL":                "RuleLife",
	"RuleTestResult":         "RuleTrial",
	"Sandbox":                "Confinement",
	"SearchResults":          "Found",
	"SetupGuide":             "Advice",
	"SetupSection":           "AdviceNote",
	"StreamFailure":          "Ending",
	"TOTPSecret":             "Factor",
	"TestWebhook":            "TryWebhook",
	"User":                   "Person",
	"WebhookDelivery":        "WebhookCall",
}

// schemaName returns the name of a type in the OpenAPI document. hint is the name for an unnamed type.
func schemaName(t reflect.Type, hint string) string {
	name := huma.DefaultSchemaNamer(t, hint)
	return cmp.Or(schemaNames[name], name)
}
