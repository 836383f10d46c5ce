package api

import (
	"reflect"
	"regexp"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/wire"
)

// jsonLinesTypes lists the element types of JSON Lines responses. Operation summaries refer to them by schema name.
var jsonLinesTypes = []any{wire.Port25Status{}, wire.Account{}, wire.AuditRecord{}, wire.DKIM{}, wire.DNSDomain{}, wire.Domain{}, wire.FilterTestResult{}, wire.Forward{}, wire.HistoryRow{}, wire.KnownRecipient{},
	wire.BackupEvent{}, wire.ExportLine{}, wire.ImportedMessage{}, wire.IndexedMessage{},
	wire.ListEntry{}, wire.Mirror{}, wire.Move{}, wire.PartnerCustomer{}, wire.Passkey{}, wire.PasswordInfo{}, wire.User{}, wire.Presence{}, wire.Progress{}, wire.Quarantined{},
	wire.QueueRow{}, wire.QueueSummary{}, wire.RelayRequest{}, wire.RelayServer{}, wire.RemovedDomain{}, wire.SessionInfo{}, wire.TraceLine{}, wire.Usage{}, wire.Webhook{}}

var rowTypePattern = regexp.MustCompile(`JSON lines of (\w+)`)

// describeJSONLines adds the element schema of each JSON Lines response to the OpenAPI document. huma cannot derive the
// schema of a stream.
func describeJSONLines(doc *huma.OpenAPI) {
	types := map[string]reflect.Type{}
	for _, r := range jsonLinesTypes {
		types[schemaName(reflect.TypeOf(r), "")] = reflect.TypeOf(r)
	}
	for _, path := range doc.Paths {
		for _, op := range []*huma.Operation{path.Get, path.Put, path.Post, path.Patch, path.Delete} {
			if op == nil {
				continue
			}
			m := rowTypePattern.FindStringSubmatch(op.Summary)
			if m == nil || types[m[1]] == nil || op.Responses["200"] == nil {
				continue
			}
			op.Responses["200"].Description = "JSON lines: each line is one " + m[1]
			op.Responses["200"].Content = map[string]*huma.MediaType{wire.JSONLines: {Schema: doc.Components.Schemas.Schema(types[m[1]], true, m[1])}}
		}
	}
}
