//! Turns a route into the requests that test it, with the help of `requests.txt`.
//!
//! Its lines, in which `*` stands for any text, the last line that matches wins, and `${NAME}` is a
//! variable:
//!
//! | Line | Meaning |
//! |---|---|
//! | `mount PATH [BODY]` | The following setup is repeated after each route of this mount. With a body, it starts with a new mount. |
//! | `METHOD PATH [BODY]` | A request of the setup. |
//! | `let NAME POINTER` | Keeps a value of the previous response. |
//! | `path ROUTES PARAMETER VALUE` | The value of a path parameter. The default is `main`. |
//! | `body ROUTES BODY` | The fields that every write needs. |
//! | `value ROUTES FIELDS VALUE` | A valid value, where the one for the field's type is not. |
//! | `skip ROUTES REASON` | Not compared. |

use super::declarations::Route;
use serde_json::Value;

/// One request.
#[derive(Clone, Default)]
pub(super) struct Step {
    pub(super) method: String,
    /// The route, by which differences are listed. Empty in the setup.
    pub(super) route: String,
    pub(super) path: String,
    /// JSON, or empty.
    pub(super) body: String,
    /// The field that this and the adjacent steps test.
    pub(super) field: String,
    /// Names of variables, with pointers into the response.
    pub(super) keep: Vec<(String, String)>,
}

pub(super) struct Mount {
    pub(super) path: String,
    pub(super) setup: Vec<Step>,
}

pub(super) struct Plan {
    pub(super) mounts: Vec<Mount>,
    /// The other lines: keyword, routes and the rest.
    rules: Vec<[String; 3]>,
}

/// Whether a text matches a pattern in which `*` stands for any text and `|` separates alternatives.
pub(crate) fn matches(pattern: &str, text: &str) -> bool {
    pattern.split('|').any(|pattern| match pattern.split_once('*') {
        None => pattern == text,
        Some((start, rest)) => text.strip_prefix(start).is_some_and(|text| {
            (0..=text.len()).any(|at| text.get(at..).is_some_and(|end| matches(rest, end)))
        }),
    })
}

fn first_word(text: &str) -> (&str, &str) {
    text.split_once(' ').unwrap_or((text, ""))
}

fn request(method: &str, path: &str, body: &str) -> Step {
    Step {
        method: method.to_owned(),
        path: path.to_owned(),
        body: body.to_owned(),
        ..Step::default()
    }
}

impl Mount {
    fn new(path: &str, body: &str) -> Self {
        let table = match path.strip_prefix("auth/") {
            Some(name) => format!("sys/auth/{name}"),
            None => format!("sys/mounts/{path}"),
        };
        let anew = [request("DELETE", &table, ""), request("POST", &table, body)];
        Self {
            path: format!("{path}/"),
            setup: anew.into_iter().filter(|_| !body.is_empty()).collect(),
        }
    }
}

impl Plan {
    pub(super) fn parse(text: &str) -> Self {
        let (mut mounts, mut rules) = (Vec::<Mount>::new(), Vec::new());
        for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let (keyword, rest) = first_word(line);
            let (subject, rest) = first_word(rest);
            let setup = mounts.last_mut().map(|mount| &mut mount.setup);
            match keyword {
                "mount" => mounts.push(Mount::new(subject, rest)),
                "path" | "body" | "value" | "skip" => {
                    rules.push([keyword, subject, rest].map(str::to_owned));
                }
                "let" => {
                    let previous = setup.and_then(|setup| setup.last_mut()).expect(line);
                    previous.keep.push((subject.to_owned(), rest.to_owned()));
                }
                "GET" | "POST" | "DELETE" => {
                    setup.expect(line).push(request(keyword, subject, rest))
                }
                _ => panic!("requests.txt has an unknown kind of line: {line}"),
            }
        }
        Self { mounts, rules }
    }

    /// The rests of the lines that apply to a route, last first.
    fn rules<'a>(&'a self, keyword: &'a str, route: &'a Route) -> impl Iterator<Item = &'a str> {
        let applies = move |[kind, routes, _]: &&[String; 3]| {
            kind == keyword && matches(routes, &route.pattern)
        };
        self.rules.iter().rev().filter(applies).map(|[.., rest]| rest.as_str())
    }

    fn named<'a>(&'a self, keyword: &'a str, route: &'a Route, name: &str) -> Option<&'a str> {
        let mut rules = self.rules(keyword, route).map(first_word);
        rules.find(|(names, _)| matches(names, name)).map(|(_, value)| value)
    }

    pub(super) fn skips(&self, route: &Route) -> bool {
        self.rules("skip", route).next().is_some()
    }

    /// The path of a route. `last` replaces a final parameter for which no line has a value.
    pub(super) fn path(&self, route: &Route, last: &str) -> String {
        let count = route.pattern.split('/').count();
        let components = route.pattern.split('/').enumerate().map(|(at, component)| {
            let Some(name) = component.strip_prefix('{').and_then(|rest| rest.strip_suffix('}'))
            else {
                return component;
            };
            let default = if at + 1 == count { last } else { "main" };
            self.named("path", route, name).unwrap_or(default)
        });
        components.collect::<Vec<_>>().join("/")
    }

    /// Every method of the route, and a write of each field. What can be read is read after each
    /// change, also after an update that omits the field.
    pub(super) fn steps(&self, route: &Route, setup: &[Step]) -> Vec<Step> {
        let minimal = self.rules("body", route).next().unwrap_or("{}");
        let is_resource = route.has("GET") && route.has("POST") && route.has("DELETE");
        let path = self.path(route, if is_resource { "new" } else { "main" });
        let requests = |field: &str, requests: &[(&str, &str)]| -> Vec<Step> {
            let declared = requests.iter().filter(|(method, _)| route.has(method));
            let step = |(method, body): &(&str, &str)| Step {
                route: route.pattern.clone(),
                field: field.to_owned(),
                ..request(method, &path, body)
            };
            declared.map(step).collect()
        };
        let (read, write, delete) = (("GET", ""), ("POST", minimal), ("DELETE", ""));
        let mut steps = requests("", &[read, ("LIST", ""), write, read, ("PATCH", minimal)]);
        for (name, sample) in &route.fields {
            let given = self.named("value", route, name).map(serde_json::from_str);
            let mut body: Value = serde_json::from_str(minimal).expect(minimal);
            match given {
                Some(value) => body[name] = value.expect(name),
                None if body[name].is_null() => body[name] = sample.clone(),
                None => continue,
            }
            let body = body.to_string();
            let set = ("POST", body.as_str());
            if !route.has("GET") {
                steps.extend(requests(name, &[set]));
            } else if is_resource && !path.contains("${") {
                steps.extend(requests(name, &[delete, set, read, write, read]));
            } else {
                steps.extend(setup.iter().cloned());
                steps.extend(requests(name, &[set, read, write, read]));
            }
        }
        if route.has("DELETE") {
            steps.extend(requests("", &[delete, read, delete]));
        }
        steps
    }
}
