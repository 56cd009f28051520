//! Draws the dashboard in a terminal.

use super::board::{Board, Row};
use ratatui::Frame;
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Color, Modifier, Style};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Block, Cell, Paragraph, Row as TableRow, Sparkline, Table, Wrap};

/// From this height, requests are shown over time.
const TALL: u16 = 30;
/// Width of the columns that every terminal shows.
const WIDE: u16 = 110;

/// A number with as many digits as are useful.
pub(super) fn number(value: Option<f64>) -> String {
    match value {
        None => "–".to_owned(),
        Some(value) if value < 10.0 => format!("{value:.1}"),
        Some(value) => format!("{value:.0}"),
    }
}

const HEADINGS: [(&str, u16); 12] = [
    ("Node", 5),
    ("Region", 10),
    ("Role", 8),
    ("State", 13),
    ("Lag", 6),
    ("Req/s", 7),
    ("Read", 6),
    ("Write", 6),
    ("Free", 5),
    // Only in wide terminals.
    ("Memory", 9),
    ("Version", 9),
    ("Address", 40),
];
const NARROW_COLUMNS: usize = 9;

/// The cells of a node, in the order of the headings.
pub(super) fn cells(row: &Row) -> [String; 12] {
    let free = row.disk_free_percent.map(|percent| format!("{percent:.0} %"));
    let memory = row.memory_mib.map(|mib| format!("{mib:.0} MiB"));
    let dash = || "–".to_owned();
    [
        row.node.clone(),
        row.region.clone(),
        row.role.to_owned(),
        row.state.to_owned(),
        row.lag.map_or_else(dash, |lag| lag.to_string()),
        number(row.requests_per_s),
        number(row.read_ms),
        number(row.write_ms),
        free.unwrap_or_else(dash),
        memory.unwrap_or_else(dash),
        row.version.clone(),
        row.address.clone(),
    ]
}

pub(super) fn headings() -> [&'static str; 12] {
    HEADINGS.map(|(heading, _)| heading)
}

/// One line about the whole cluster.
pub(super) fn summary(board: &Board) -> String {
    let leader = board.leader.as_deref().unwrap_or("none");
    format!(
        "{}   leader: {leader}   {} of {} nodes serve   {} requests/s   {} failures/s",
        board.cluster,
        board.serving,
        board.nodes.len(),
        number(board.requests_per_s),
        number(board.failures_per_s),
    )
}

/// Draws everything. `history` contains former requests per second, oldest first.
pub(super) fn draw(frame: &mut Frame<'_>, board: &Board, history: &[u64]) {
    let area = frame.area();
    let rows = u16::try_from(board.nodes.len()).unwrap_or(u16::MAX);
    let tall = if area.height >= TALL { 8 } else { 0 };
    let notes = u16::try_from(board.missing.len()).unwrap_or(u16::MAX);
    let [title, nodes, requests, alarms, missing, keys] = Layout::vertical([
        Constraint::Length(1),
        Constraint::Max(rows.saturating_add(3)),
        Constraint::Length(tall),
        Constraint::Min(4),
        Constraint::Max(notes.saturating_mul(2)),
        Constraint::Length(1),
    ])
    .areas(area);
    let bold = Style::new().add_modifier(Modifier::BOLD);
    frame.render_widget(Line::styled(format!(" {}", summary(board)), bold), title);
    frame.render_widget(table(board, nodes), nodes);
    if tall > 0 {
        let width = usize::from(requests.width.saturating_sub(2));
        let latest = history.get(history.len().saturating_sub(width)..);
        let chart = Sparkline::default()
            .block(Block::bordered().title(" Requests per second "))
            .style(Style::new().fg(Color::Cyan))
            .data(latest.unwrap_or_default());
        frame.render_widget(chart, requests);
    }
    frame.render_widget(alarm_list(board), alarms);
    let notes: Vec<Line<'_>> = board
        .missing
        .iter()
        .map(|text| Line::styled(format!(" Not shown: {text}"), Color::Yellow))
        .collect();
    frame.render_widget(Paragraph::new(notes).wrap(Wrap { trim: false }), missing);
    let help = " q: quit   Read, Write: p99 latency in ms   Free: disk space";
    frame.render_widget(Line::styled(help, Color::DarkGray), keys);
}

fn table(board: &Board, area: Rect) -> Table<'_> {
    let columns = if area.width >= WIDE { HEADINGS.len() } else { NARROW_COLUMNS };
    let headings = headings().into_iter().take(columns);
    let rows = board.nodes.iter().map(|row| {
        let color = match (row.state, row.role) {
            ("ok", "leader") => Color::Green,
            ("ok", _) => Color::Reset,
            ("sealed", _) => Color::Yellow,
            _ => Color::Red,
        };
        let cells = cells(row).into_iter().take(columns);
        TableRow::new(cells.map(Cell::from)).style(color)
    });
    let widths = HEADINGS.iter().take(columns);
    Table::new(rows, widths.map(|(_, width)| Constraint::Max(*width)))
        .header(TableRow::new(headings).style(Modifier::UNDERLINED))
        .block(Block::bordered().title(" Nodes "))
}

fn alarm_list(board: &Board) -> Paragraph<'_> {
    let (color, lines) = if board.alarms.is_empty() {
        (Color::Green, vec![Line::from("None")])
    } else {
        let line = |alarm| Line::from(vec![Span::raw("• "), Span::raw(alarm)]);
        let alarms = board.alarms.iter().map(String::as_str);
        (Color::Red, alarms.map(line).collect())
    };
    let title = format!(" Alarms: {} ", board.alarms.len());
    let block = Block::bordered().title(title).border_style(color);
    Paragraph::new(lines).wrap(Wrap { trim: false }).block(block)
}

#[cfg(test)]
mod tests {
    use super::super::board::tests::example;
    use super::*;
    use ratatui::Terminal;
    use ratatui::backend::TestBackend;

    fn drawn(width: u16, height: u16) -> String {
        let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
        let board = example();
        terminal.draw(|frame| draw(frame, &board, &[1, 5, 22])).unwrap();
        terminal.backend().to_string()
    }

    #[test]
    fn small_terminal_shows_nodes_and_alarms() {
        let text = drawn(80, 24);
        for part in [
            "leader: 1",
            "22 requests/s",
            "follower sealed",
            "unreachable",
            "25 %",
            "Alarms: 3",
            "Node 3 does not answer",
            "Not shown: latencies",
            "q: quit",
        ] {
            assert!(text.contains(part), "{part}\n{text}");
        }
        assert!(!text.contains("10.0.0.1"), "{text}");
    }

    #[test]
    fn large_terminal_shows_addresses_and_history() {
        let text = drawn(200, 50);
        for part in ["https://10.0.0.1:8200", "100 MiB", "Requests per second"] {
            assert!(text.contains(part), "{part}\n{text}");
        }
    }

    #[test]
    fn tiny_terminal_does_not_panic() {
        for size in [(1, 1), (20, 5), (79, 10)] {
            drawn(size.0, size.1);
        }
    }
}
