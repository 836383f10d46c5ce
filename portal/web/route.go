package web

import "bsmtpd/api/wire"

// RouteSavedNote returns the note for a saved route: the text delivered, or the text saved with a warning if every
// domain overrides the route.
func RouteSavedNote(result *wire.RouteTestResult, delivered, saved string) Note {
	for _, c := range result.Checks {
		if c.Name == "override" && c.Verdict == wire.Warn {
			return Note{Kind: "look", Text: saved + " " + c.Found + ". " + c.Advice + "."}
		}
	}
	return Note{Kind: "ok", Text: delivered}
}
