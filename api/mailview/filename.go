package mailview

import (
	"cmp"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"bsmtpd/filter/attachment"
	"bsmtpd/mail/mimeparse"
)

// fileName returns the name under which the part is saved.
func (p *part) fileName() string { return separatorReplacer.Replace(p.displayName()) }

// separatorReplacer replaces directory separators. Removing them instead could form an extension that the filter has
// not seen.
var separatorReplacer = strings.NewReplacer("/", "_", `\`, "_")

// displayName returns the name under which the part is listed. It may contain directory separators.
func (p *part) displayName() string {
	if p.unsafeName {
		return sanitizeName(p.cleanName() + ".bin")
	}
	return p.cleanName()
}

// checkName records whether a cleaned or generated name would open the file in a format in which the filter has not
// inspected it. mediaType is the type that the filter was given, and head is the start of the content.
func (p *part) checkName(mediaType string, head []byte) {
	p.unsafeName = !attachment.CoversName(attachment.Attachment{Names: p.names, Type: mediaType}, head, separatorReplacer.Replace(p.cleanName()))
}

// cleanName returns the part's file name without characters that could disguise the name. It
// generates a name if the part has none.
func (p *part) cleanName() string {
	name := ""
	for _, candidate := range p.names {
		if name = sanitizeName(candidate); name != "" {
			break
		}
	}
	// The filter has checked the extension of the name as mimeparse decodes it, so that must not change.
	if i := slices.IndexFunc(p.names, isRawText); i >= 0 && sanitizeName(mimeparse.DecodeWords(p.names[i])) == name {
		decoded := sanitizeName(decodeText([]byte(p.names[i]), p.lastCharset))
		if path.Ext(decoded) == path.Ext(name) && decoded != "" {
			name = decoded
		}
	}
	switch {
	case name == "" && !p.isAttachment(): // the filter does not inspect body text as a file
		return fmt.Sprintf("part-%d.txt", p.number)
	case name == "":
		return fmt.Sprintf("part-%d%s", p.number, extension(p.mediaType))
	case p.kind == mimeparse.NestedMessage && !strings.EqualFold(path.Ext(name), ".eml"): // the filter has checked it as a message
		return sanitizeName(name + ".eml")
	}
	return name
}

// windowsPathRE matches the start of a full Windows path, which some mail clients send in place of a name.
var windowsPathRE = regexp.MustCompile(`^(?:[A-Za-z]:[/\\]|\\\\)`)

// sanitizeName returns a name as one line of at most maxName bytes, or "" if it names a directory.
func sanitizeName(name string) string {
	if windowsPathRE.MatchString(name) {
		name = baseName(name)
	}
	name = strings.Trim(sanitizeLine(name[max(0, len(name)-maxName):], maxName), ". ") // keep the end, which has the extension
	if baseName(name) == "" {
		return ""
	}
	return name
}

func baseName(name string) string { return name[strings.LastIndexAny(name, `/\`)+1:] }

// extension returns the file name extension of a media type. It never returns that of a program, because the filter
// checks only the names in the message. Package mime is not used, because its table depends on the machine.
func extension(mediaType string) string {
	kind, subtype, _ := strings.Cut(mediaType, "/")
	subtype = strings.TrimPrefix(subtype, "x-")
	if slices.Contains(strings.Fields("png gif bmp webp heic avif tiff jpg pdf zip rtf json xml html csv mp4 wav ogg webm flac amr ics"), subtype) {
		return "." + subtype
	}
	const office, openDocument = "vnd.openxmlformats-officedocument.", "vnd.oasis.opendocument."
	known := map[string]string{
		"jpeg": ".jpg", "pjpeg": ".jpg", "svg+xml": ".svg", "ms-bmp": ".bmp", "quicktime": ".mov", "basic": ".au",
		"calendar": ".ics", "vcalendar": ".vcs", "vcard": ".vcf", "directory": ".vcf", "markdown": ".md", "postscript": ".ps",
		"rfc822": ".eml", "global": ".eml", "news": ".eml", "ms-tnef": ".dat", "vnd.ms-tnef": ".dat",
		"gzip": ".gz", "tlsrpt+gzip": ".json.gz", "tlsrpt+json": ".json", "zip-compressed": ".zip",
		"pgp-signature": ".asc", "pgp-keys": ".asc", "pgp-encrypted": ".txt", "pkcs7-signature": ".p7s", "pkcs7-mime": ".p7m",
		"msword": ".doc", "vnd.ms-excel": ".xls", "vnd.ms-powerpoint": ".ppt",
		office + "wordprocessingml.document": ".docx", office + "spreadsheetml.sheet": ".xlsx", office + "presentationml.presentation": ".pptx",
		openDocument + "text": ".odt", openDocument + "spreadsheet": ".ods", openDocument + "presentation": ".odp",
	}[subtype]
	switch {
	case mediaType == "audio/mpeg":
		return ".mp3"
	case mediaType == "video/mpeg":
		return ".mpg"
	case kind == "text" || kind == "message":
		return cmp.Or(known, ".txt")
	}
	return cmp.Or(known, ".bin")
}
