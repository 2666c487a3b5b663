package checkreport

import (
	"encoding/json"
	"fmt"
	"strings"
)

// The limits within a saved report. A run of all scenarios stays far below each.
const (
	// maxValues limits the members and elements, because "{}," decodes to hundreds of bytes.
	maxValues = 500_000
	// maxItems limits the results, and the findings and logs of each. Readers search these lists.
	maxItems = 1000
	// maxTextBytes limits text that the output repeats on many lines, or quotes in an error.
	maxTextBytes = 300
)

// decode decodes a report that is within the limits.
func decode(text string) (*Report, error) {
	if countValues(text) > maxValues {
		return nil, fmt.Errorf("more than %d JSON values", maxValues)
	}
	report := &Report{}
	if err := json.NewDecoder(strings.NewReader(text)).Decode(report); err != nil || report.Report == nil {
		return report, err
	}
	if len(report.Results) > maxItems {
		return nil, fmt.Errorf("more than %d results", maxItems)
	}
	for i := range report.Results {
		switch r := &report.Results[i]; {
		case max(len(r.Findings), len(r.Logs)) > maxItems:
			return nil, fmt.Errorf("result %d has more than %d findings or logs", i+1, maxItems)
		case max(len(r.ID), len(r.Name)) > maxTextBytes:
			return nil, fmt.Errorf("result %d has an ID or name of more than %d bytes", i+1, maxTextBytes)
		}
	}
	return report, nil
}

// countValues counts the commas and opening brackets outside strings, of which one precedes each
// member or element. [json.Decoder.Token] would copy every string.
func countValues(text string) (n int) {
	quoted := false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '"':
			quoted = !quoted
		case quoted && c == '\\':
			i++
		case !quoted && (c == ',' || c == '[' || c == '{'):
			n++
		}
	}
	return n
}
