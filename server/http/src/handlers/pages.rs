//! Serves the pages of `leasehold-web`.

use super::about;
use crate::answer::{Answer, Answered};
use crate::request::Request;
use actix_web::http::header::HeaderValue;
use leasehold_web::{HEADERS, STYLE, StatusPage};
use leasehold_wire::Time;

/// `GET /`
pub(crate) async fn status(request: Request) -> Answered {
    let stats = request.node().stats().await?;
    let page = StatusPage {
        stats: about::to_stats(&request, &stats),
        attention: about::to_attention(&request, &stats),
        as_of: Time(request.node().wall_clock_ms()),
    };
    Ok(answer(page.to_string(), "text/html; charset=utf-8"))
}

/// `GET /ui/style.css`
pub(crate) async fn style(_: Request) -> Answered {
    Ok(answer(STYLE.to_owned(), "text/css; charset=utf-8"))
}

fn answer(text: String, content_type: &'static str) -> Answer {
    let content_type = HeaderValue::from_static(content_type);
    Answer::bytes(text.into(), content_type).with_headers(HEADERS).no_store()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Leader, alone, exchange};
    use actix_web::test::TestRequest;
    use leasehold_wire::{Attention, Code, Stats};

    fn get(path: &str, accept: &str) -> TestRequest {
        TestRequest::with_uri(path).insert_header(("Accept", accept))
    }

    #[actix_web::test]
    async fn a_browser_gets_the_status_and_other_clients_get_404() {
        let alone = alone(Leader::Here).await;
        let body = r#"{"resource":"r","client_id":"c","ttl_ms":60000}"#;
        exchange(&alone, TestRequest::post().uri("/acquire-lock").set_payload(body)).await;
        alone.app.metrics.panics.inc();
        let page = exchange(&alone, get("/", "text/html,*/*;q=0.8")).await;
        assert_eq!(page.header("content-type"), ["text/html; charset=utf-8"]);
        assert!(page.header("content-security-policy")[0].starts_with("default-src 'none'"));
        let html = String::from_utf8_lossy(&page.body);
        for part in ["Locks</dt><dd>1<", "<dd>This node<", "answered with 500", "ui/style.css"] {
            assert!(html.contains(part), "{part}: {html}");
        }
        assert_eq!(exchange(&alone, get("/ui/style.css", "text/css")).await.body, STYLE);

        for accept in ["", "*/*", "application/json", "text/html;q=0"] {
            assert_eq!(exchange(&alone, get("/", accept)).await.problem().code, Code::NotFound);
        }
        let foreign = get("/", "text/html").insert_header(("Host", "other.example"));
        let foreign = foreign.insert_header(("User-Agent", "Mozilla/5.0"));
        assert_eq!(exchange(&alone, foreign).await.problem().code, Code::Forbidden);
        alone.app.node.shutdown().await;
    }

    #[test]
    fn the_page_formats_numbers_and_escapes_text() -> serde_json::Result<()> {
        let stats = include_str!("../../../wire/tests/golden/stats_least.json");
        let stats = Stats { locks: 1_002_030, ..serde_json::from_str(stats)? };
        let mut page = StatusPage { stats, attention: Attention { items: vec![] }, as_of: Time(0) };
        assert!(page.to_string().contains(">Healthy<"));
        page.attention =
            serde_json::from_str(include_str!("../../../wire/tests/golden/attention.json"))?;
        page.attention.items[0].message = "<script>odd".into();
        let html = page.to_string();
        for part in [">Needs attention now<", ">1,002,030<", ">1 min<", ">None<", ";odd<"] {
            assert!(html.contains(part), "{part}: {html}");
        }
        assert!(!html.contains("<script"), "{html}");
        Ok(())
    }
}
