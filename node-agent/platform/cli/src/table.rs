//! Plain tables for the terminal.

use base::printable;

/// Renders a table. Each column is as wide as its widest cell, and columns are two spaces apart.
#[must_use]
pub fn render<const COLUMNS: usize>(head: [&str; COLUMNS], rows: &[[String; COLUMNS]]) -> String {
    let rows: Vec<_> = rows
        .iter()
        .map(|row| row.each_ref().map(|cell| printable(cell)))
        .collect();
    let mut widths = head.map(|cell| cell.chars().count());
    for row in &rows {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = (*width).max(cell.chars().count());
        }
    }
    let mut text = String::new();
    let mut push = |cells: [&str; COLUMNS]| {
        let mut line = String::new();
        for (cell, width) in cells.into_iter().zip(widths) {
            line.push_str(cell);
            line.push_str(&" ".repeat(width - cell.chars().count() + 2));
        }
        text.push_str(line.trim_end());
        text.push('\n');
    };
    push(head);
    for row in &rows {
        push(row.each_ref().map(String::as_str));
    }
    text
}

/// Escapes a value for the last column of a tab-separated row. Tabs and invalid UTF-8 are kept, since scripts read
/// these rows too.
pub fn last_column(value: &[u8]) -> Vec<u8> {
    let mut shown = Vec::with_capacity(value.len());
    for chunk in value.utf8_chunks() {
        let parts: Vec<_> = chunk.valid().split('\t').map(printable).collect();
        shown.extend(parts.join("\t").bytes());
        shown.extend(chunk.invalid());
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_line_up_and_control_characters_are_shown() {
        let rows = [
            ["tftp-0".to_owned(), "1".to_owned()],
            ["\u{202e}\n".to_owned(), "22".to_owned()],
        ];
        assert_eq!(
            render(["NAME", "ID"], &rows),
            "NAME        ID\ntftp-0      1\n\\u{202e}\\n  22\n"
        );
    }
}
