package i18n

import _ "embed"

//go:embed dmarc_en.txt
var dmarcEN string

//go:embed dmarc_nl.txt
var dmarcNL string

var dmarcFaults = map[string]Catalog{"en": Parse(dmarcEN), "nl": Parse(dmarcNL)}

// DMARCFault describes an error in a tag of a DMARC record, as a clause without a final period. It falls back to
// English for an unknown language, and returns "" for an unknown cause.
func DMARCFault(lang, cause, tag string) string {
	catalog, ok := dmarcFaults[lang]
	if !ok {
		catalog = dmarcFaults["en"]
	}
	text, _ := catalog.Translate(cause, "tag", tag)
	return text
}
