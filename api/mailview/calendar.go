package mailview

import (
	"cmp"
	"regexp"
	"strings"
	"time"

	"bsmtpd/api/wire"
)

// maxCalendarBytes limits how much of an iCalendar part is searched for an event.
const maxCalendarBytes = 256 << 10

// calendarLineRE splits an iCalendar line into its name, parameters and value (RFC 5545 section 3.1).
var calendarLineRE = regexp.MustCompile(`^([A-Za-z-]+)((?:[^":]|"[^"]*")*):(.*)`)

// calendarParamRE matches a parameter, with a quoted or an unquoted value.
var calendarParamRE = regexp.MustCompile(`;([A-Za-z-]+)=(?:"([^"]*)"|([^;]*))`)

// calendarProperty is a line of an iCalendar object.
type calendarProperty struct{ params, value string }

func (p calendarProperty) param(name string) string {
	for _, match := range calendarParamRE.FindAllStringSubmatch(p.params, maxHeaderAddresses) {
		if strings.EqualFold(match[1], name) {
			return match[2] + match[3]
		}
	}
	return ""
}

// text returns the value without its escapes (RFC 5545 section 3.3.11).
func (p calendarProperty) text() string {
	return strings.NewReplacer(`\n`, "\n", `\N`, "\n", `\,`, ",", `\;`, ";", `\\`, `\`).Replace(p.value)
}

// time formats a date, or a time in the sender's time zone. Outlook uses its own zone names, so the time is not
// converted. The end date of an event is exclusive in iCalendar, and inclusive in the result.
func (p calendarProperty) time(isEnd bool) string {
	if t, err := time.Parse("20060102", p.value); err == nil {
		if isEnd {
			t = t.AddDate(0, 0, -1)
		}
		return t.Format(time.DateOnly)
	}
	local, isUTC := strings.CutSuffix(p.value, "Z")
	t, err := time.Parse("20060102T150405", local)
	if err != nil {
		return sanitizeLine(p.value, maxName)
	}
	zone := p.param("TZID")
	if isUTC {
		zone = "UTC"
	}
	return sanitizeLine(t.Format("2006-01-02 15:04 ")+zone, maxName)
}

// parseEvent returns the first event in an iCalendar object, and its description. It returns nil if there is none.
func parseEvent(calendar string) (event *wire.CalendarEvent, description string) {
	var method string
	var props map[string]calendarProperty // nil before the event
	depth := 0                            // of components in the event, such as alarms
	for line := range strings.Lines(strings.NewReplacer("\n ", "", "\n\t", "").Replace(calendar)) {
		match := calendarLineRE.FindStringSubmatch(line)
		if match == nil {
			continue
		}
		name, p := strings.ToUpper(match[1]), calendarProperty{match[2], strings.TrimSpace(match[3])}
		switch {
		case props == nil && name == "METHOD":
			method = strings.ToLower(p.value)
		case props == nil && name == "BEGIN" && strings.EqualFold(p.value, "VEVENT"):
			props = map[string]calendarProperty{}
		case props == nil:
		case name == "BEGIN":
			depth++
		case name == "END":
			depth--
		case depth == 0:
			props[name] = p
		}
		if depth < 0 {
			break
		}
	}
	if props == nil {
		return nil, ""
	}
	organizer := props["ORGANIZER"]
	_, address, _ := strings.Cut(organizer.value, ":") // a mailto URL
	event = &wire.CalendarEvent{
		Summary:   sanitizeLine(props["SUMMARY"].text(), maxSubject),
		Start:     props["DTSTART"].time(false),
		End:       props["DTEND"].time(true),
		Repeats:   props["RRULE"].value != "",
		Location:  sanitizeLine(props["LOCATION"].text(), maxSubject),
		Organizer: wire.Correspondent{Name: sanitizeLine(organizer.param("CN"), maxName), Address: sanitizeLine(cmp.Or(address, organizer.value), maxName)},
		Canceled:  method == "cancel" || strings.EqualFold(props["STATUS"].value, "CANCELLED"),
	}
	if event.End == event.Start {
		event.End = ""
	}
	return event, props["DESCRIPTION"].text()
}
