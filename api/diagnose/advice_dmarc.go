package diagnose

import (
	"context"
	"slices"
	"strings"
	"sync"

	"bsmtpd/account/directory"
	"bsmtpd/account/dnsrecords"
	"bsmtpd/api/wire"
	"bsmtpd/internal/i18n"
)

// checkDMARC looks up the DMARC records of the first maxCheckedDomains domains.
func (h *AdviceHandler) checkDMARC(ctx context.Context, domains []directory.Domain) []wire.DMARCCheck {
	ctx, cancel := context.WithTimeout(ctx, h.ProbeTimeout())
	defer cancel()
	checks := make([]wire.DMARCCheck, min(len(domains), maxCheckedDomains))
	var wg sync.WaitGroup
	for i := range checks {
		wg.Go(func() { checks[i] = h.DNSChecks.CheckDMARC(ctx, domains[i].Name) })
	}
	wg.Wait()
	return checks
}

// writeDMARC adds the section on DMARC. checks holds the results for the first domains; the others are unchecked.
//
// The suggested records are optional, so their snippet is not one for "dns", which lists the required records.
func (a *adviceBuilder) writeDMARC(domains []directory.Domain, checks []wire.DMARCCheck) {
	if len(domains) == 0 {
		return
	}
	var covered, missing, unchecked, repairs []string
	var zone strings.Builder
	for i, d := range domains {
		name := string(d.Name)
		switch {
		case i >= len(checks), checks[i].Verdict == wire.DMARCUnknown:
			unchecked = append(unchecked, name)
		case checks[i].Applies():
			covered = append(covered, name)
		case checks[i].Verdict == string(dnsrecords.DMARCMissing):
			missing = append(missing, name)
			zone.WriteString(checks[i].Suggested.Zone)
		default:
			check := checks[i]
			if check.Suggested != nil {
				zone.WriteString(check.Suggested.Zone)
			}
			fault := i18n.DMARCFault(a.out.Locale, check.Fault, check.Tag)
			repair, _ := a.catalog.Translate("dmarc-"+check.Verdict, "name", check.Name, "parent", check.Parent, "fault", fault)
			if !slices.Contains(repairs, repair) { // several domains may depend on one parent's record
				repairs = append(repairs, repair)
			}
		}
	}
	about := func(key string, names []string) []string {
		if len(names) == 0 {
			return nil
		}
		text, _ := a.catalog.Translate(key, "names", abbreviateDomains(names))
		return []string{text}
	}
	section := wire.SetupSection{Title: a.text("dmarc-title"), Text: slices.Concat([]string{a.text("dmarc")},
		about("dmarc-covered", covered), repairs, about("dmarc-unchecked", unchecked), about("dmarc-missing", missing))}
	if zone.Len() > 0 {
		section.Snippets = []wire.Snippet{{For: "dmarc", Text: zone.String()}}
	}
	a.out.Sections = append(a.out.Sections, section)
}

// abbreviateDomains lists at most maxShownDomains names.
func abbreviateDomains(names []string) string {
	if len(names) > maxShownDomains {
		return strings.Join(names[:maxShownDomains], ", ") + ", …"
	}
	return strings.Join(names, ", ")
}
